//! Brings memory into the processor's cache before it is needed.
//!
//! A lookup follows one pointer after the other, and waits for the memory behind each. The same step of many lookups
//! can wait at once. So a `prefetch` method goes through a batch of keys several times, one step further each time.
//! That only pays if each pass is short, because the processor looks only a few hundred instructions ahead.
//!
//! No result depends on a prefetch. Without it, a write or a read takes 1.05 times the processor time;
//! without the map's remembered places too, 1.08 and 1.07 times. These are medians of 21 rounds, in which
//! builds with each part switched off ran under the benchmark's load at the same time, on one core.

use std::hint::black_box;

use arrayvec::ArrayVec;

/// The maximum number of lookups that are prefetched together. Their memory must stay in the cache until they are done.
pub(crate) const BATCH_LEN_MAX: usize = 32;
/// The minimum number of lookups that are prefetched together. With fewer, prefetching costs more time than it saves.
pub(crate) const BATCH_LEN_MIN: usize = 4;
const CACHE_LINE_BYTES: usize = 64;
/// The maximum number of cache lines of one slice that are prefetched. More would take the time and the cache that the
/// rest of the batch needs.
const TOUCHED_LINES_MAX: usize = 24;

/// A list with one element for each of the lookups that are prefetched together.
pub(crate) type Batch<T> = ArrayVec<T, BATCH_LEN_MAX>;

/// Makes the processor load a value that nothing uses yet.
#[inline(always)]
pub(crate) fn touch<T>(value: T) {
    black_box(value);
}

/// Loads the beginning and the end of a slice.
#[inline(always)]
pub(crate) fn touch_slice<T: Copy>(slice: &[T]) {
    let step = CACHE_LINE_BYTES.div_ceil(size_of::<T>());
    for element in slice.iter().step_by(step).take(TOUCHED_LINES_MAX) {
        touch(*element);
    }
    touch(slice.last().copied());
}
