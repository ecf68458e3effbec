//! Runs the pages of the manual as a reader would: each code block in order, in the root of a
//! checkout.
//!
//! | in a page | the test |
//! |---|---|
//! | an indented, `bash` or `console` block | runs each line, which must succeed |
//! | such a block with `$ ` prompts | also compares each command's output with the lines below it, if there are any |
//! | a `yaml` block | applies it with kubectl |
//! | a `yaml` block that begins with `# NAME.yaml` | saves it as that file |
//! | `<!-- not run: REASON -->` before a block | skips it |
//! | `<!-- keeps running -->` before a block | starts it, and goes on |
//!
//! [`output`] says what may differ between shown and real output.

pub mod output;
mod page;
mod terminal;

pub use page::{Mode, Page, Step};
pub use terminal::Terminal;
