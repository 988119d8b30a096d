//! What waits for its turn, by priority. Pure.
//!
//! The highest lane that has something goes first. A lane that was passed over `PASSED_MAX` times gets one turn, so that none waits for
//! ever. Within a lane nothing changes places.

use std::collections::VecDeque;

use tidegate_model::link::priority::Lane;

/// So many others may leave before one of a lower lane does.
const PASSED_MAX: u8 = 15;

const LANES: usize = Lane::ALL.len();

/// Things that wait.
#[derive(Debug)]
pub struct Turns<T> {
    lanes: [VecDeque<T>; LANES],
    /// How often each was passed over since its last turn.
    passed: [u8; LANES],
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Self { lanes: std::array::from_fn(|_| VecDeque::new()), passed: [0; LANES] }
    }
}

impl<T> Turns<T> {
    /// Joins the end of its lane.
    pub fn push(&mut self, lane: Lane, item: T) {
        self.lanes[lane as usize].push_back(item);
    }

    fn lane(&self) -> Option<usize> {
        let has_some = |lane: &usize| !self.lanes[*lane].is_empty();
        let is_due = |lane: &usize| has_some(lane) && self.passed[*lane] >= PASSED_MAX;
        (0..LANES).rev().find(is_due).or_else(|| (0..LANES).find(has_some))
    }

    /// What goes next.
    #[must_use]
    pub fn next(&self) -> Option<&T> {
        self.lanes[self.lane()?].front()
    }

    /// Takes what [`next`](Self::next) shows.
    pub fn take(&mut self) -> Option<T> {
        let lane = self.lane()?;
        self.passed[lane] = 0;
        for lower in lane + 1..LANES {
            self.passed[lower] = if self.lanes[lower].is_empty() { 0 } else { self.passed[lower] + 1 };
        }
        self.lanes[lane].pop_front()
    }

    /// Takes the newest of the lowest lane, if that is lower than `lane`, to make room.
    pub fn displace(&mut self, lane: Lane) -> Option<T> {
        let lowest = (lane as usize + 1..LANES).rev().find(|lower| !self.lanes[*lower].is_empty());
        self.lanes[lowest?].pop_back()
    }

    /// Everything, without an order among lanes.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.lanes.iter().flatten()
    }

    /// The same, to be changed.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.lanes.iter_mut().flatten()
    }

    /// How many wait.
    #[must_use]
    pub fn len(&self) -> usize {
        self.lanes.iter().map(VecDeque::len).sum()
    }

    /// Forgets everything.
    pub fn clear(&mut self) {
        self.lanes.iter_mut().for_each(VecDeque::clear);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_lane_goes_first_and_no_other_one_waits_for_ever() {
        let mut turns = Turns::default();
        for n in 0..100 {
            Lane::ALL.into_iter().for_each(|lane| turns.push(lane, (lane, n)));
        }
        let order: Vec<_> = std::iter::from_fn(|| turns.take()).collect();
        for lane in Lane::ALL {
            assert!(order.iter().filter(|(of, _)| *of == lane).is_sorted(), "{lane:?}");
        }
        let first = |lane| order.iter().position(|(of, _)| *of == lane).unwrap();
        assert_eq!(Lane::ALL.map(first), [0, 17, 16, 15]);
        let high = order[..64].iter().filter(|(lane, _)| *lane == Lane::High).count();
        assert!(high >= 50, "{high} of 64");
    }

    #[test]
    fn only_what_is_lower_makes_room() {
        let mut turns = Turns::default();
        turns.push(Lane::Normal, 1);
        turns.push(Lane::Low, 2);
        assert_eq!((turns.displace(Lane::Low), turns.displace(Lane::High)), (None, Some(2)));
        assert_eq!((turns.displace(Lane::High), turns.displace(Lane::High), turns.len()), (Some(1), None, 0));
    }
}
