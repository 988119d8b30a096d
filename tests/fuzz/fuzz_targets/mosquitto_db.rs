//! Any bytes as Mosquitto's file.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| tidegate_broker::mosquitto_db::fuzz::take_anything(data));
