//! A full disk is foreseen, so that a replica never fails because a write finds no room.
//!
//! | file | what it does |
//! |---|---|
//! | `free_space` | measures the free space where the data is |
//! | `watermark` | refuses proposals while too few voters have room for them |
//! | `reserve` | keeps a file that can be removed when a disk is full, so that votes can still be written |

mod free_space;
mod reserve;
mod watermark;

pub(crate) use free_space::DataDisk;
pub use free_space::FreeSpace;
pub(crate) use reserve::DiskReserve;
pub(crate) use watermark::Watermark;
