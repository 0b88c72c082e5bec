//! Counts entries.

use super::{
    Client,
    entries::{add_codes, share_before, with_resolved_times},
};
use crate::{Query, server::Error};
use cretoai_entry::{Counts, Groups};

const DEFAULT_TOP: usize = 10;

impl Client {
    /// Counts the entries that match a query. Its parameters `by`, `groupBy`, `top`, `maxGroups`,
    /// `interval`, `timeZone` and `time` are those of `GET /v1/counts`. It repeats the request until the whole period is counted.
    ///
    /// # Errors
    /// The query is refused, or no server responds. Servers before 0.4 cannot count.
    pub async fn count(&self, query: &Query) -> Result<Counts, Error> {
        self.count_with_progress(query, |_, _| {}).await
    }

    /// As [`Self::count`]. After each partial response, `progress` gets the share of the records
    /// that are counted, and the total so far.
    ///
    /// # Errors
    /// As [`Self::count`].
    pub async fn count_with_progress(
        &self,
        query: &Query,
        mut progress: impl FnMut(f64, u64),
    ) -> Result<Counts, Error> {
        let top = query.get("top").map_or(Ok(DEFAULT_TOP), str::parse);
        let top = top.ok().filter(|top| (1..=Counts::MAX_TOP).contains(top));
        let top = top.ok_or_else(|| Error::Request("top must be from 1 to 10000".into()))?;
        let max_groups = query.get("maxGroups").map_or(Ok(top), str::parse);
        let max_groups = max_groups.ok().filter(|most| (1..=Groups::MAX_ROWS).contains(most));
        let invalid = || Error::Request("maxGroups must be from 1 to 100000".into());
        let max_groups = max_groups.ok_or_else(invalid)?;
        // Sums of several responses are exact only if each has all values.
        let mut query = query.clone().with("top", Counts::MAX_TOP);
        if query.get("groupBy").is_some() {
            query = query.with("maxGroups", Groups::MAX_ROWS);
        }
        let response = self.get_page("/v1/counts", &query, true).await?;
        let query = with_resolved_times(query, &response);
        let mut sum: Counts = response.json()?;
        while let Some(cursor) = sum.next.take() {
            progress(share_before(&query, &cursor, sum.from, sum.to), sum.total);
            let query = query.clone().with("cursor", cursor).with("to", sum.to);
            let mut page: Counts = self.get_page("/v1/counts", &query, true).await?.json()?;
            (sum.next, sum.complete) = (page.next.take(), sum.complete && page.complete);
            sum.warning = sum.warning.or(page.warning.take());
            add_codes(&mut sum.warning_codes, page.warning_codes.drain(..));
            sum.add(page);
            sum.keep_top(10 * Counts::MAX_TOP);
            sum.groups.iter_mut().for_each(|groups| groups.keep_top(Groups::MAX_ROWS));
        }
        sum.keep_top(top);
        sum.groups.iter_mut().for_each(|groups| groups.keep_top(max_groups));
        Ok(sum)
    }
}
