//! A store's file for the repository: the blocks that are not empty, compressed.
//!
//! Before LZ4: the file's length (u64), then each block that is not zero with its number before it (u64),
//! little-endian.

const BLOCK: usize = 4096;

pub fn compress(content: &[u8]) -> Vec<u8> {
    let mut out = (content.len() as u64).to_le_bytes().to_vec();
    for (number, block) in (0u64..).zip(content.chunks(BLOCK)) {
        if block.iter().any(|byte| *byte != 0) {
            out.extend_from_slice(&number.to_le_bytes());
            out.extend_from_slice(block);
            out.resize(out.len() + BLOCK - block.len(), 0);
        }
    }
    lz4_flex::block::compress_prepend_size(&out)
}

pub fn decompress(compressed: &[u8]) -> Vec<u8> {
    let image = lz4_flex::block::decompress_size_prepended(compressed).unwrap();
    let number = |at: usize| u64::from_le_bytes(image[at..at + 8].try_into().unwrap()) as usize;
    let mut content = vec![0; number(0).next_multiple_of(BLOCK)];
    for at in (8..image.len()).step_by(BLOCK + 8) {
        let place = number(at) * BLOCK;
        content[place..place + BLOCK].copy_from_slice(&image[at + 8..at + 8 + BLOCK]);
    }
    content.truncate(number(0));
    content
}
