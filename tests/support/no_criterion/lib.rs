//! Empty on purpose: porcupine-rs depends on criterion, but only its own benchmarks use it.
