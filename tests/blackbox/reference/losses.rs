//! README promises that one table has every way to lose a message. So each cause that the gateway counts has
//! its place there.

use std::collections::BTreeSet;

use tidegate_model::DropCause;
use tidegate_model::status::UndeliveredCause;

#[test]
fn the_table_of_losses_names_exactly_the_causes_that_are_counted() {
    let page = super::read("docs/durability.md");
    let section = page.split("\n## ").find(|section| section.starts_with("When a message is lost")).unwrap();
    let last_cells = section.lines().filter_map(|row| row.strip_suffix('|')?.rsplit('|').next());
    let named: BTreeSet<&str> = last_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    let mut counted = BTreeSet::from(DropCause::ALL.map(DropCause::code));
    counted.extend(UndeliveredCause::ALL.map(UndeliveredCause::code));
    assert_eq!(named, counted);
}
