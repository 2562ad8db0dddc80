/* For the release program: see build.rs. A panic prints its message and its place, and aborts without unwinding. */
SECTIONS {
    /DISCARD/ : { *(.eh_frame) *(.gcc_except_table .gcc_except_table.*) }
} INSERT AFTER .text;
