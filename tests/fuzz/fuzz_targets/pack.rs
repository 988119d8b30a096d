//! Any bytes as a pack.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tidegate_model::pack::fuzz::read_anything(data));
