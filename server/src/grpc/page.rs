//! Pagination.

use holdfast_api::v1;
use prost::Message;

use crate::wire::Invalid;

/// The maximum page size.
pub const MAX: usize = 10_000;
/// The default page size.
const DEFAULT_SIZE: usize = 1_000;
/// A page ends early at this size, so that it stays below gRPC's default message limit of 4 MiB.
const BYTES_MAX: usize = 2 << 20;
/// A page ends early at this read cost, because reading it blocks applying log entries. A row that
/// is read but not returned costs 1.
const READ_COST_MAX: usize = 16_384;
/// The read cost of a returned item.
pub const ITEM_COST: usize = 32;
/// The most items that fit into [`READ_COST_MAX`].
pub const ITEMS_MAX: usize = READ_COST_MAX / ITEM_COST;

/// The requested page of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRequest {
    /// The maximum number of items.
    pub size: usize,
    /// The token of the previous page's last item; empty for the first page.
    pub after: String,
}

impl PageRequest {
    pub fn from_read_options(read: v1::Read) -> Result<PageRequest, Invalid> {
        let size = match read.page_size as usize {
            0 => DEFAULT_SIZE,
            size if size <= MAX => size,
            size => return Err(Invalid::new("read.page_size", size, format!("0 to {MAX}"))),
        };
        Ok(PageRequest {
            size,
            after: read.page_token,
        })
    }

    /// Returns the first items, and the token of the last one if more follow.
    pub fn fill_page<T: Message>(
        &self,
        items: impl Iterator<Item = (String, T)>,
    ) -> (Vec<T>, String) {
        self.fill_page_from_rows(
            items.map(|(token, item)| (token, 0, Some(item))),
            String::clone,
        )
    }

    /// Fills a page from rows that are read under the ledger's lock. Each has a key, a read cost,
    /// and an item unless it is filtered out. The page may be short or even empty although more
    /// items follow.
    pub fn fill_page_from_rows<K, T: Message>(
        &self,
        rows: impl Iterator<Item = (K, usize, Option<T>)>,
        token: impl Fn(&K) -> String,
    ) -> (Vec<T>, String) {
        let mut filled = Vec::new();
        let mut last = None;
        let mut bytes = 0;
        let mut read = 0;
        for (key, cost, item) in rows {
            let full = filled.len() == self.size && item.is_some();
            bytes += item.as_ref().map_or(0, Message::encoded_len);
            if let Some(last) = last.as_ref().filter(|_| {
                full || read >= READ_COST_MAX || (bytes > BYTES_MAX && !filled.is_empty())
            }) {
                return (filled, token(last));
            }
            read += cost;
            filled.extend(item);
            last = Some(key);
        }
        (filled, String::new())
    }

    pub fn invalid_token_error(&self) -> Invalid {
        Invalid::new(
            "read.page_token",
            &self.after,
            "empty, or the next_page_token of the previous page",
        )
    }
}

/// Splits items into messages of at most `size` items and about 2 MiB.
pub fn split_into_chunks<T: Message>(
    items: impl Iterator<Item = T>,
    size: usize,
) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.peekable();
    std::iter::from_fn(move || {
        let mut chunk = vec![items.next()?];
        let mut bytes = chunk[0].encoded_len();
        while chunk.len() < size
            && let Some(item) = items.next_if(|item| bytes + item.encoded_len() <= BYTES_MAX)
        {
            bytes += item.encoded_len();
            chunk.push(item);
        }
        Some(chunk)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn items(n: usize) -> impl Iterator<Item = (String, String)> {
        (0..n).map(|i| (i.to_string(), "x".to_owned()))
    }

    #[test]
    fn a_page_names_its_last_item_only_if_more_follow() {
        let part = PageRequest {
            size: 3,
            after: String::new(),
        };
        assert_eq!(
            part.fill_page(items(3)),
            (vec!["x".to_owned(); 3], String::new())
        );
        assert_eq!(
            part.fill_page(items(4)),
            (vec!["x".to_owned(); 3], "2".to_owned())
        );
    }

    #[test]
    fn a_page_is_bounded_in_bytes_but_never_empty() {
        let part = PageRequest {
            size: 100,
            after: String::new(),
        };
        let large = "x".repeat(BYTES_MAX);
        let (page, next) = part.fill_page((0..3).map(|i| (i.to_string(), large.clone())));
        assert_eq!((page.len(), next.as_str()), (1, "0"));
    }

    #[test]
    fn a_page_is_bounded_in_read_cost() {
        let part = PageRequest {
            size: 1_000,
            after: String::new(),
        };
        let shown = |n: usize| {
            part.fill_page_from_rows(
                (0..n).map(|i| (i, ITEM_COST, Some("x".to_owned()))),
                usize::to_string,
            )
        };
        assert_eq!(
            (shown(ITEMS_MAX).0.len(), shown(ITEMS_MAX).1.as_str()),
            (ITEMS_MAX, "")
        );
        assert_eq!(
            (shown(ITEMS_MAX + 1).0.len(), shown(ITEMS_MAX + 1).1),
            (ITEMS_MAX, (ITEMS_MAX - 1).to_string())
        );
        let (page, next) = part.fill_page_from_rows(
            (0..=READ_COST_MAX).map(|i| (i, 1, None::<String>)),
            usize::to_string,
        );
        assert_eq!((page.len(), next), (0, (READ_COST_MAX - 1).to_string()));
        // An item that exceeds the cost limit gets a page of its own.
        let large = (0..2).map(|i| (i, 2 * READ_COST_MAX, Some("x".to_owned())));
        assert_eq!(
            part.fill_page_from_rows(large, usize::to_string),
            (vec!["x".to_owned()], "0".to_owned())
        );
    }

    #[test]
    fn chunks_lose_nothing() {
        let cut = split_into_chunks((0..7).map(|i| i.to_string()), 3);
        assert_eq!(cut.map(|chunk| chunk.len()).collect::<Vec<_>>(), [3, 3, 1]);
        let large = split_into_chunks(vec!["x".repeat(BYTES_MAX); 2].into_iter(), 3);
        assert_eq!(large.count(), 2);
    }

    #[test]
    fn sizes_are_bounded() {
        let size = |page_size| {
            PageRequest::from_read_options(v1::Read {
                page_size,
                ..v1::Read::default()
            })
            .map(|part| part.size)
        };
        assert_eq!(size(0), Ok(DEFAULT_SIZE));
        assert_eq!(size(10_000), Ok(MAX));
        assert_eq!(
            size(10_001).map_err(|invalid| invalid.field),
            Err("read.page_size".to_owned())
        );
    }
}
