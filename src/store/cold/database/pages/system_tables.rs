//! redb's books: its lists of tables, and its own tables of free and freed pages.
//!
//! redb compares no checksum while it works. From a wrong page of its books it frees pages that are in use,
//! or it panics while it holds a lock. Its destructors then panic too, which nobody can catch. So the books
//! are compared before redb writes.
//!
//! These are the books of the last durable commit. What redb has noted since is in its write buffer, and no
//! page on the disk leads to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::header::Header;
use super::node::{ANY, Link, Node, Widths};
use super::{Copies, Pages, table_of};
use crate::media::Media;

impl Pages {
    /// A page of the books holds something else, in the database whose first page is `first`. One that cannot
    /// be read does not count: redb has it in its cache, or gets an error.
    pub fn has_wrong_system_tables(media: &Arc<dyn Media>, base: u64, first: &[u8]) -> bool {
        let header = media.size().ok().and_then(|len| Header::parse(first, len.saturating_sub(base), false));
        let Some(header) = header else { return false };
        let pages =
            Self { media: media.clone(), base, header, tables: BTreeMap::new(), copies: Copies::new() };
        let mut own = Vec::new();
        pages.has_wrong_page(header.commit.data, ANY, &mut |_| {})
            || pages.has_wrong_page(header.commit.system, ANY, &mut |table| own.extend(table_of(table)))
            || own
                .iter()
                .any(|table| pages.has_wrong_page(table.roots.first().copied(), table.widths, &mut |_| {}))
    }

    /// Compares the pages of a tree with their checksums, and shows `visit` the values.
    fn has_wrong_page(&self, root: Option<Link>, widths: Widths, visit: &mut dyn FnMut(&[u8])) -> bool {
        let mut todo = Vec::from_iter(root);
        while let Some(link) = todo.pop() {
            let Some(page) = self.read(&link) else { continue };
            match Node::parse(&page, widths, link.sum) {
                Some(Node::Leaf(leaf)) => leaf.entries().for_each(|(_, value)| visit(value)),
                Some(Node::Branch(links)) => todo.extend(links),
                None => return true,
            }
        }
        false
    }
}
