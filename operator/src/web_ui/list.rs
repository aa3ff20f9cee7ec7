//! Filters, sorts and pages the lists of topics and users, so that a response stays small for any cluster.

use serde::{Serialize, Serializer};
use std::collections::BTreeMap;

const PAGE_SIZE: usize = 100;

/// Each word of a filter is searched in every row, so its length bounds the cost of a request.
const MAX_FILTER_CHARS: usize = 256;

/// The state of a topic or user, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowState {
    Offline,
    NotReady,
    Degraded,
    UnderReplicated,
    Pending,
    Ready,
}

impl RowState {
    const ALL: [Self; 6] =
        [Self::Offline, Self::NotReady, Self::Degraded, Self::UnderReplicated, Self::Pending, Self::Ready];

    /// The state of a resource whose status is for its current spec, from its conditions.
    pub fn of_conditions(is_ready: bool, is_degraded: bool) -> Self {
        match (is_ready, is_degraded) {
            (true, false) => Self::Ready,
            (true, true) => Self::Degraded,
            (false, false) => Self::Pending,
            (false, true) => Self::NotReady,
        }
    }

    /// Whether a resource in this state has the condition `Degraded`.
    pub fn is_problem(self) -> bool {
        matches!(self, Self::NotReady | Self::Degraded)
    }

    /// Whether the state's name starts with `text`, in any case.
    fn starts_with(self, text: &str) -> bool {
        self.as_str().get(..text.len()).is_some_and(|start| start.eq_ignore_ascii_case(text))
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Offline => "Offline",
            Self::NotReady => "Not ready",
            Self::Degraded => "Degraded",
            Self::UnderReplicated => "Under-replicated",
            Self::Pending => "Pending",
            Self::Ready => "Ready",
        }
    }
}

impl Serialize for RowState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// A topic or user, with the `details` of its kind.
#[derive(Serialize)]
pub struct ListRow<'a, Details> {
    /// The name in Kafka.
    pub name: &'a str,
    /// The name of its resource, with the namespace if that is not the cluster's.
    pub resource: Option<&'a str>,
    pub state: RowState,
    /// The reason of the resource's `Ready` condition, unless that is `Ready`.
    pub reason: Option<&'a str>,
    #[serde(flatten)]
    pub details: Details,
}

/// A query string that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    #[error("the parameter offset must be a row number, such as 100")]
    Offset,
    #[error("the parameter filter can have at most {MAX_FILTER_CHARS} characters")]
    FilterTooLong,
}

/// The rows that a client requests.
#[derive(Default)]
pub struct ListQuery {
    /// In lower case. A row must match all of them.
    terms: Vec<String>,
    offset: usize,
}

impl ListQuery {
    /// Reads the parameters `filter` and `offset`.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        let mut query = Self::default();
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            match &*name {
                "offset" => query.offset = value.parse().ok().ok_or(QueryError::Offset)?,
                "filter" if value.chars().count() > MAX_FILTER_CHARS => {
                    return Err(QueryError::FilterTooLong);
                }
                "filter" => query.terms = terms(&value),
                _ => {}
            }
        }
        Ok(query)
    }

    /// A term matches any part of a name or reason, but only the start of a state. A state's full name is not
    /// searched in reasons. So "ready" finds neither "Not ready" nor `ClusterNotReady`.
    fn matches<Details>(&self, row: &ListRow<'_, Details>) -> bool {
        if self.terms.is_empty() {
            return true;
        }

        let names = [row.name, row.resource.unwrap_or_default()].join("\n").to_lowercase();
        let reason = row.reason.unwrap_or_default().to_lowercase();
        self.terms.iter().map(String::as_str).all(|term| {
            let is_state = RowState::ALL.iter().any(|state| state.as_str().eq_ignore_ascii_case(term));
            names.contains(term) || row.state.starts_with(term) || (!is_state && reason.contains(term))
        })
    }
}

/// The words of a filter in lower case. The words of one state, such as "not ready", stay together.
fn terms(filter: &str) -> Vec<String> {
    let mut terms: Vec<String> = Vec::new();
    for word in filter.to_lowercase().split_whitespace() {
        if let Some(last) = terms.last_mut()
            && RowState::ALL.iter().any(|state| state.starts_with(&format!("{last} {word}")))
        {
            last.push(' ');
            last.push_str(word);
        } else {
            terms.push(word.to_owned());
        }
    }
    terms
}

/// One page of a list, with problems first.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ListPage<'a, Details> {
    /// The number of rows in each state, whatever the filter.
    states: BTreeMap<RowState, usize>,
    /// The number of rows that match the filter.
    matching: usize,
    /// The position of the first item among them.
    offset: usize,
    page_size: usize,
    items: Vec<ListRow<'a, Details>>,
}

impl<'a, Details> ListPage<'a, Details> {
    /// An offset beyond the end selects the last page, because the list may have shrunk.
    pub fn select(mut rows: Vec<ListRow<'a, Details>>, query: &ListQuery) -> Self {
        let counts = Self::counts_only(&rows);

        rows.retain(|row| query.matches(row));
        rows.sort_by_key(|row| (row.state, row.name, row.resource));

        let matching = rows.len();
        let last_page = matching.saturating_sub(1) / PAGE_SIZE * PAGE_SIZE;
        let offset = if query.offset < matching { query.offset } else { last_page };
        Self { matching, offset, items: rows.into_iter().skip(offset).take(PAGE_SIZE).collect(), ..counts }
    }

    /// A page without items. It takes no filter, because the number of matches would reveal the names.
    pub fn counts_only(rows: &[ListRow<'a, Details>]) -> Self {
        let mut states = BTreeMap::new();
        for row in rows {
            *states.entry(row.state).or_default() += 1;
        }
        Self { states, matching: 0, offset: 0, page_size: PAGE_SIZE, items: Vec::new() }
    }
}
