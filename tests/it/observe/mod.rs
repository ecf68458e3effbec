//! Metrics, dashboards, alerts, health and traces.
//!
//! | file | what it does |
//! |---|---|
//! | `list` | reads the list of metrics and alerts |
//! | `generated`, `dashboard` | make the files that follow from it |
//! | `expressions` | checks the names and labels in expressions against the list |
//! | `scraped` | checks the list and its expressions against an answer of `/metrics` |
//! | `alerts` | has promtool fire and clear every alert |
//! | `live`, `collector` | observe replicas and an agent that run |

mod alerts;
mod collector;
mod dashboard;
mod expressions;
mod generated;
mod list;
mod live;
mod scraped;

pub use list::Source;
pub use scraped::mismatches;
