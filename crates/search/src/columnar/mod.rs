//! Columns: the repetitive members of events, their numbers and their addresses, stored so that a
//! scan needs no event.
//!
//! Each topic of a summary has its own columns. A column has a code for each of the topic's rows,
//! and a dictionary with the [`Cell`] of each code. For example, the events `{"a":1}`, `{}` and
//! `{"a":[1,2]}` give the column `.a` the codes 1, 0 and 2, and the cells `1` and `1, 2`. Once a
//! dictionary is large, further numbers and addresses are stored as integers.
//!
//! Invariant: a cell has exactly the values that the view of its event has for that field, or else
//! the scan learns that it has to read the event. Budgets therefore change the cost of a scan and
//! never its page, and nodes whose columns differ still agree. A scan learns it in three ways:
//!
//! 1. The row's cell in the column `skipped` names the member or one of its parents.
//! 2. The topic has dropped the column, or has more names than it lists.
//! 3. The summary has no columns for the topic.

mod builder;
mod cell;
mod column;
mod extract;
mod integer;
mod topic;

pub(crate) use builder::ColumnBuilder;
pub use builder::MAX_COLUMN_BYTES;
pub(crate) use cell::{Cell, SKIPPED, column_name};
pub(crate) use column::Column;
pub(crate) use extract::RecordCells;
pub use topic::TopicColumns;
pub(crate) use topic::{Lookup, TopicDirectory};
