//! An undo: a dry run makes a plan, and a second request applies it by its id. Without an id, one request does both.
//!
//! ```text
//! POST /v1/undo/P?at=3&dry_run=true    {"plan":"9-18…-5e…","before":[],"after":[],"harms":{…}}
//!                                      {"key":"/p/a","from":"2","to":"1"}
//!                                      {"key":"/p/b","conflict":"hazard","hazard":"lease","reason":"…"}
//! POST /v1/undo/P?at=3&plan=9-7-1…-5…  {"action":"RESTORE","key":"/p","at":3,"changed":1,"index":42,…}
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use etcd_log::{KeyPath, Revision};
use etcd_machine::operations::{
    Basis, Client, Conflict, Hazard, PlanId, Preview, SourceState, Undo, UndoQuery, WriteError,
};
use serde::{Deserialize, Serialize};

use super::api_request::ApiRequest;
use super::escapes::to_vec;
use super::idempotency::idempotency_key;
use super::mirror::not_a_mirror;
use super::problem::Problem;
use super::request::Fields;
use super::undo_response::{self, apply, preview, subject, timeout};
use crate::api::transport::response::Response;

/// The fields of an undo.
const FIELDS: [&str; 19] = [
    "exact", "all", "key", "match", "skip", "at", "from", "to", "by", "lost", "deleted", "include",
    "leases", "ttl", "if_index", "dry_run", "plan", "within", "timeout",
];

/// The first line of a plan.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanHead {
    /// Its id.
    pub plan: PlanId,
    /// What to do outside the store before it is applied, and afterwards.
    pub before: Vec<String>,
    pub after: Vec<String>,
    /// What each hazard of its keys may cause.
    harms: BTreeMap<String, String>,
    /// For lost writes, the last revision before the restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_after: Option<Revision>,
    /// On a mirror, the etcd that it is for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SourceState>,
    /// The error text that applying it is expected to get, for lack of permission or of room.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
}

impl PlanHead {
    fn of(preview: &Preview, refusal: Option<String>) -> Self {
        let Preview { id, review, source, conflicts, lost_after, .. } = preview;
        let mut hazards: BTreeSet<_> = review.hazards.keys().copied().collect();
        hazards.extend(conflicts.iter().filter_map(Conflict::hazard));
        Self {
            harms: hazards.iter().map(|it| (it.to_string(), it.harm().to_owned())).collect(),
            lost_after: *lost_after,
            plan: *id,
            before: review.steps.iter().map(|step| step.before().to_owned()).collect(),
            after: review.steps.iter().filter_map(|step| step.after()).map(String::from).collect(),
            source: source.as_ref().map(|source| source.state.clone()),
            refusal,
        }
    }
}

/// Plans an undo, or makes its changes.
pub(super) async fn undo(
    client: &Client,
    path: KeyPath,
    request: &mut ApiRequest,
) -> Result<Response, Problem> {
    let id = idempotency_key(request)?;
    let fields = Fields::of_selection(request).await?;
    let query = query(path, &fields)?;
    let timeout = timeout(client, &fields).await?;
    let undone = query.undone.clone();
    let problem = |error| Problem::past(subject(&undone, &error), error);
    let source = client.source_to_undo(&query).map_err(problem)?;
    if source.is_none() && undone.is_lost() {
        return Err(not_a_mirror());
    }

    if fields.flag("dry_run")? {
        let planned = Box::pin(client.plan_undo(query, timeout)).await.map_err(problem)?;
        let refusal = planned.refusal.clone().map(|error| {
            problem(error).naming_data_limit(client.kind_of_data_limit()).text().to_owned()
        });
        let head = to_vec(&PlanHead::of(&planned, refusal));
        return Ok(preview(head, planned, Arc::clone(&request.connection)));
    }
    if let Some(urls) = source {
        return Err(WriteError::Mirror(urls).into());
    }
    if matches!(query.undo.basis, Basis::Within(_)) {
        return Err(Problem::invalid("within= is for a dry run; to apply a plan, use plan="));
    }
    apply(client, (query, id), timeout, problem).await
}

fn query(path: KeyPath, fields: &Fields) -> Result<UndoQuery, Problem> {
    fields.allow_only(&FIELDS)?;
    let basis = match (plan_id(fields, "plan")?, plan_id(fields, "within")?) {
        (None, None) => Basis::Fresh,
        (Some(id), None) => Basis::Exactly(id),
        (None, Some(id)) => Basis::Within(id),
        (Some(_), Some(_)) => return Err(Problem::invalid("plan and within cannot be combined")),
    };
    let names = fields.text("include")?.unwrap_or_default();
    let included = names.split_terminator(',').map(|name| parse("include", name));
    let mut undo = Undo { included: included.collect::<Result<_, _>>()?, ..Undo::default() };
    if fields.flag("leases")? {
        undo.included.insert(Hazard::Lease);
    }
    Ok(undo_response::query(path, fields, undo)?.based_on(basis))
}

/// Returns the id in a field. An empty one is refused: it comes from a dry run that has failed.
fn plan_id(fields: &Fields, name: &'static str) -> Result<Option<PlanId>, Problem> {
    if !fields.has(name) {
        return Ok(None);
    }
    parse(name, &fields.text(name)?.unwrap_or_default()).map(Some)
}

fn parse<T: FromStr<Err: Display>>(field: &str, text: &str) -> Result<T, Problem> {
    text.parse().map_err(|error| Problem::invalid(format!("{field}: {error}")))
}
