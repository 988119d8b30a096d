//! A set of numbered topic filters that is searched as the subscriptions are.

use super::trie::Trie;
use super::{FilterOptions, Subscriber};

/// Distinct topic filters, each with a number. The cost of a lookup does not grow with their count.
#[derive(Debug)]
pub(crate) struct FilterSet {
    /// Each filter is a rule, whose number stands in place of a subscription identifier.
    trie: Trie,
    found: Vec<(Subscriber, FilterOptions)>,
}

impl Default for FilterSet {
    fn default() -> Self {
        Self { trie: Trie::new(), found: Vec::new() }
    }
}

impl FilterSet {
    /// Adds a filter, unless it is longer than any topic.
    pub(crate) fn insert(&mut self, filter: &str, number: u32) {
        if u16::try_from(filter.len()).is_ok() {
            self.trie.insert(
                filter,
                Subscriber::Rule(0),
                FilterOptions { subscription_id: number, ..FilterOptions::NONE },
            );
        }
    }

    /// The numbers of the filters that match `topic`, in no particular order.
    pub(crate) fn matching<'a>(&'a mut self, topic: &str) -> impl Iterator<Item = u32> + use<'a> {
        self.found.clear();
        self.trie.collect(topic, &mut self.found);
        self.found.iter().map(|(_, options)| options.subscription_id)
    }
}
