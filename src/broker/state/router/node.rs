//! A node of the tree of subscriptions.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::{FilterOptions, Subscriber, heap_bytes};

/// The number of a node.
pub(super) type NodeId = u32;

/// The most bytes of a node's text that are stored inline.
const INLINE_TEXT: usize = 24;

/// Who subscribes with the filter that ends at a node. Nearly always one.
#[derive(Debug, Default)]
pub(super) enum Subscribers {
    #[default]
    None,
    One(Subscriber, FilterOptions),
    #[expect(clippy::box_collection, reason = "the box keeps a node, of which there are many, small")]
    Many(Box<BTreeMap<Subscriber, FilterOptions>>),
}

/// One level of one or more filters, plus the remaining levels if only one filter continues. A node fills one
/// cache line.
#[derive(Debug)]
#[repr(align(64))]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) parent: NodeId,
    children: u32,
    /// Length of the level.
    level: u16,
    pub(super) kinds: ChildKinds,
    pub(super) subscribers: Subscribers,
    /// The level and, behind a slash, the tail.
    text: SmallVec<[u8; INLINE_TEXT]>,
}

const _: () = assert!(size_of::<Node>() == 64, "a node is a line");

/// A bit set of the children that a node may have: `+`, `#`, and fourteen hash buckets of names. A clear bit
/// proves that there is no such child.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ChildKinds(u16);

impl ChildKinds {
    pub(super) const PLUS: Self = Self(1);
    pub(super) const HASH: Self = Self(2);
    const NAMES: u64 = 14;

    /// The kind of `level`, whose hash is `hash`.
    pub(super) fn of(level: &[u8], hash: u64) -> Self {
        match level {
            b"+" => Self::PLUS,
            b"#" => Self::HASH,
            _ => Self(4 << (hash % Self::NAMES)),
        }
    }

    pub(super) fn has(self, kind: Self) -> bool {
        self.0 & kind.0 != 0
    }
}

impl Node {
    /// A node without children and subscribers. `level` is the length of the first level of `text`.
    pub(super) fn new(id: NodeId, parent: NodeId, text: &[u8], level: usize) -> Self {
        let level = u16::try_from(level).expect("a filter has at most 65,535 bytes");
        let text = SmallVec::from_slice(text);
        Self {
            id,
            parent,
            children: 0,
            level,
            kinds: ChildKinds::default(),
            subscribers: Subscribers::None,
            text,
        }
    }

    /// The text of the node's own level.
    pub(super) fn name(&self) -> &[u8] {
        &self.text[..usize::from(self.level)]
    }

    /// The filter's remaining levels, if the node stores them.
    pub(super) fn tail(&self) -> Option<&[u8]> {
        self.text.get(usize::from(self.level) + 1..)
    }

    /// Takes the tail away, if there is one, with those who subscribe to it.
    pub(super) fn take_tail(&mut self) -> Option<(SmallVec<[u8; INLINE_TEXT]>, Subscribers)> {
        let tail = self.tail().map(SmallVec::from_slice)?;
        self.text = SmallVec::from_slice(self.name());
        Some((tail, std::mem::take(&mut self.subscribers)))
    }

    pub(super) fn gain_child(&mut self, kind: ChildKinds) {
        self.children += 1;
        self.kinds.0 |= kind.0;
    }

    /// Counts a removed child. Other names may share its bucket, so the bits of names stay set until no child
    /// is left.
    pub(super) fn lose_child(&mut self, kind: ChildKinds) {
        self.children -= 1;
        if self.children == 0 {
            self.kinds = ChildKinds::default();
        } else if kind == ChildKinds::PLUS || kind == ChildKinds::HASH {
            self.kinds.0 &= !kind.0;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.children == 0 && matches!(self.subscribers, Subscribers::None)
    }

    /// Estimated heap memory in bytes.
    pub(super) fn heap(&self) -> usize {
        let text = if self.text.spilled() { heap_bytes(self.text.capacity()) } else { 0 };
        text + self.subscribers.memory()
    }

    #[cfg(test)]
    pub(super) fn children(&self) -> usize {
        self.children as usize
    }
}

impl Subscribers {
    pub(super) fn insert(&mut self, sink: Subscriber, options: FilterOptions) -> Option<FilterOptions> {
        match self {
            Self::None => {
                *self = Self::One(sink, options);
                None
            }
            Self::One(present, old) if *present == sink => Some(std::mem::replace(old, options)),
            Self::One(other, others) => {
                let both = BTreeMap::from([(*other, *others), (sink, options)]);
                *self = Self::Many(Box::new(both));
                None
            }
            Self::Many(map) => map.insert(sink, options),
        }
    }

    pub(super) fn remove(&mut self, sink: Subscriber) -> bool {
        match self {
            Self::One(present, _) if *present == sink => {
                *self = Self::None;
                true
            }
            Self::Many(map) => {
                let removed = map.remove(&sink).is_some();
                if map.len() == 1
                    && let Some((last, options)) = map.pop_first()
                {
                    *self = Self::One(last, options);
                }
                removed
            }
            _ => false,
        }
    }

    pub(super) fn append_to(&self, found: &mut Vec<(Subscriber, FilterOptions)>) {
        match self {
            Self::None => {}
            Self::One(sink, options) => found.push((*sink, *options)),
            Self::Many(map) => found.extend(map.iter().map(|(sink, options)| (*sink, *options))),
        }
    }

    /// Estimated: a leaf of std's B-tree has eleven places, and at least five are in use.
    pub(super) fn memory(&self) -> usize {
        const LEAF_PLACES: usize = 11;
        const LEAF_FILL: usize = 5;
        match self {
            Self::Many(map) => {
                let leaf = heap_bytes(LEAF_PLACES * size_of::<(Subscriber, FilterOptions)>() + 16);
                heap_bytes(size_of::<BTreeMap<Subscriber, FilterOptions>>())
                    + map.len().div_ceil(LEAF_FILL) * leaf
            }
            _ => 0,
        }
    }
}
