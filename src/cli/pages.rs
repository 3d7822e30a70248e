//! Reads a list that the daemon sends in pages.

use tonic::Status;

use crate::types::limits;

/// The largest page that a daemon sends.
pub const PAGE_SIZE: i32 = limits::PAGE_SIZE_MAX as i32;

/// The entries of all pages. `read` gets the token of a page, and returns its entries and the next token.
pub async fn all_pages<T>(
    mut read: impl AsyncFnMut(String) -> Result<(Vec<T>, String), Status>,
) -> Result<Vec<T>, Status> {
    let mut all = Vec::new();
    let mut token = String::new();
    loop {
        let (entries, next) = read(token.clone()).await?;
        all.extend(entries);
        if !has_next_page(&token, &next)? {
            return Ok(all);
        }
        token = next;
    }
}

/// Whether a page follows the one that was read with `token`. Fails if that is the same page: the list would never end.
pub fn has_next_page(token: &str, next: &str) -> Result<bool, Status> {
    if !next.is_empty() && next == token {
        return Err(Status::data_loss(
            "the list is incomplete, because the daemon repeats a page; try another daemon",
        ));
    }
    Ok(!next.is_empty())
}
