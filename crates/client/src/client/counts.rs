//! Counts entries.

use super::{
    Client,
    entries::{add_codes, share_before, with_resolved_times},
    omissions::{Coverage, Omissions},
};
use crate::{Query, server::Error};
use cretoai_entry::{Counts, Groups};

const DEFAULT_TOP: usize = 10;

fn coverage(response: &Counts) -> Coverage<'_> {
    Coverage {
        complete: response.complete,
        from: response.from,
        warning: response.warning.as_deref(),
        warning_codes: &response.warning_codes,
        advice_codes: &response.advice_codes,
    }
}

impl Client {
    /// Counts the entries that match a query. Its parameters `by`, `groupBy`, `top`, `maxGroups`,
    /// `interval`, `timeZone` and `time` are those of `GET /v1/counts`, except that `maxGroups` has
    /// no upper limit. It repeats the request until the whole period is counted.
    ///
    /// # Errors
    /// The query is refused, or no server responds. [`Error::Incomplete`] has the numbers of a
    /// count that may lack matches.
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
        let max_groups = max_groups.ok().filter(|most| *most > 0);
        let invalid = || Error::Request("maxGroups must be a number from 1 on".into());
        let max_groups = max_groups.ok_or_else(invalid)?;
        // Sums of several responses are exact only if each has all values.
        let mut query = query.clone().with("top", Counts::MAX_TOP);
        if query.get("groupBy").is_some() {
            query = query.with("maxGroups", Groups::MAX_ROWS);
        }
        let response = self.get_page("/v1/counts", &query, true).await?;
        let query = with_resolved_times(query, &response);
        let mut sum: Counts = response.json()?;
        let mut omissions = Omissions::default();
        omissions.add(&coverage(&sum));

        while let Some(cursor) = sum.next.take() {
            progress(share_before(&query, &cursor, sum.from, sum.to), sum.total);
            let query = query.clone().with("cursor", cursor).with("to", sum.to);
            let mut page: Counts = self.get_page("/v1/counts", &query, true).await?.json()?;
            omissions.add(&coverage(&page));
            sum.next = page.next.take();
            sum.complete &= page.complete;
            sum.warning = sum.warning.or(page.warning.take());
            add_codes(&mut sum.warning_codes, page.warning_codes.drain(..));
            sum.add(page);
        }

        let lacks_rows = |groups: &Groups| {
            groups.approximate || (groups.other > 0 && groups.rows.len() < max_groups)
        };
        omissions.unevaluated = sum.unevaluated;
        omissions.lacks_groups = sum.groups.as_ref().is_some_and(lacks_rows)
            || sum.fields.iter().any(|field| field.approximate);

        sum.keep_top(top);
        sum.groups.iter_mut().for_each(|groups| groups.keep_top(max_groups));
        omissions.check(Some(&sum))?;
        Ok(sum)
    }
}
