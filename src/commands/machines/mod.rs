//! `etcd machine`: lists and changes the machines of a running cluster.

pub(crate) mod args;
pub(crate) mod damage;

use std::io::{self, Write};
use std::time::Duration;

use etcd_base::util::printable::Printable;
use etcd_cluster::peers::{Details, history_lost_with};
use etcd_follow::{Client, ClientError, Method, Request, Response, StatusCode};
use etcd_log::MemberRole;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use crate::shared::client::{RequestError, ask};
use crate::shared::table;

/// How long a removal waits to learn which history the machines have.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a machine command fails.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MachineError {
    /// The request failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The outcome of a change is unknown.
    #[error(
        "no response from {url}: machine {name} may or may not have been {participle}; check with etcd machine list"
    )]
    Unknown {
        /// The URL of the request.
        url: String,
        /// The machine to change.
        name: String,
        /// The change, such as `removed`.
        participle: &'static str,
        /// The error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The cluster rejected the request.
    #[error("request refused: {0}")]
    Refused(String),
    /// There is no such machine.
    #[error("there is no machine {0}")]
    NotFound(String),
    /// The response is malformed.
    #[error("cannot read the response")]
    Response(#[from] serde_json::Error),
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

/// A change of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MachineChange {
    /// It becomes the leader.
    Lead,
    /// It gets a vote.
    Promote,
    /// It leaves the cluster.
    Remove,
}

impl MachineChange {
    fn participle(self) -> &'static str {
        match self {
            Self::Lead => "elected",
            Self::Promote => "promoted",
            Self::Remove => "removed",
        }
    }
}

/// A machine in a listing of the API.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct MachineRow {
    pub(super) name: String,
    pub(super) id: String,
    pub(super) role: String,
    pub(super) peer_url: String,
    pub(super) client_url: String,
    pub(super) index: Option<u64>,
    pub(super) lag: Option<u64>,
    /// Only on request.
    pub(super) status: Option<Details>,
}

/// Prints the machines of the cluster.
///
/// # Errors
///
/// If the request fails or the output cannot be written.
pub(crate) async fn list(client: &mut Client, out: &mut impl Write) -> Result<(), MachineError> {
    let response = ask(client, Request::new(Method::GET, "/v1/machines?detail=true")).await?;
    if response.status != StatusCode::OK {
        return Err(MachineError::Refused(response.message()));
    }
    let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |n| n.to_string());
    let lines = serde_json::from_slice::<Vec<MachineRow>>(&response.body)?;
    let rows = lines.into_iter().map(|line| {
        let MachineRow { name, id, role, peer_url, client_url, index, lag, .. } = line;
        [name, id, role, peer_url, client_url, number(index), number(lag)]
    });
    let titles = ["NAME", "ID", "ROLE", "PEERS", "CLIENTS", "INDEX", "LAG"];
    Ok(table::write(out, titles, rows)?)
}

/// Adds a machine before it starts.
///
/// # Errors
///
/// As [`change`].
pub(crate) async fn add(
    client: &mut Client,
    address: &str,
    role: MemberRole,
    out: &mut impl Write,
) -> Result<(), MachineError> {
    let request = Request::new(Method::POST, "/v1/machines");
    let request = request.form("peerUrl", address).form("role", role);
    let response = send_change(client, request, address, "added").await?;
    if response.status != StatusCode::OK {
        return Err(MachineError::Refused(response.message()));
    }
    let MachineRow { id, peer_url, .. } = serde_json::from_slice(&response.body)?;
    Ok(writeln!(out, "added machine {} at {}", Printable(id), Printable(peer_url))?)
}

/// Removes a machine, and warns if history leaves the cluster with it.
///
/// # Errors
///
/// As [`change`].
pub(crate) async fn remove(
    client: &mut Client,
    name: &str,
    out: &mut impl Write,
) -> Result<(), MachineError> {
    // A removed machine no longer responds.
    let lost = tokio::time::timeout(DETAILS_TIMEOUT, lost_history(client.clone(), name)).await;
    change(client, MachineChange::Remove, name, out).await?;
    if let Ok(Some(warning)) = lost {
        tracing::warn!("{}", Printable(warning));
    }
    Ok(())
}

async fn lost_history(mut client: Client, name: &str) -> Option<String> {
    let request = Request::new(Method::GET, "/v1/machines?detail=true&verbose=true");
    let response = ask(&mut client, request).await.ok()?;
    let rows: Vec<MachineRow> = serde_json::from_slice(&response.body).ok()?;
    history_lost_with(name, rows.into_iter().filter_map(|it| Some((it.name, it.status?))).collect())
}

/// Makes a machine the leader, promotes it, or removes it.
///
/// # Errors
///
/// If the request fails or is rejected, or if its outcome is unknown.
pub(crate) async fn change(
    client: &mut Client,
    change: MachineChange,
    name: &str,
    out: &mut impl Write,
) -> Result<(), MachineError> {
    let path = format!("/v1/machines/{}", utf8_percent_encode(name, NON_ALPHANUMERIC));
    let request = match change {
        MachineChange::Lead => Request::new(Method::POST, path + "/lead"),
        MachineChange::Promote => Request::new(Method::POST, path + "/promote"),
        MachineChange::Remove => Request::new(Method::DELETE, path),
    };
    let response = send_change(client, request, name, change.participle()).await?;
    match response.status {
        StatusCode::NO_CONTENT => {
            Ok(writeln!(out, "{} machine {}", change.participle(), Printable(name))?)
        }
        StatusCode::NOT_FOUND => Err(MachineError::NotFound(name.to_owned())),
        _ => Err(MachineError::Refused(response.message())),
    }
}

/// Sends a request that changes a machine. The name and the participle describe it if its outcome is unknown.
async fn send_change(
    client: &mut Client,
    request: Request,
    name: &str,
    participle: &'static str,
) -> Result<Response, MachineError> {
    match ask(client, request).await {
        Err(RequestError::Client(ClientError::OutcomeUnknown { url, source })) => {
            Err(MachineError::Unknown { url, name: name.to_owned(), participle, source })
        }
        response => Ok(response?),
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::error_chain::ErrorChain;
    use etcd_base::util::timeout;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;
    use crate::shared::client::MAX_SHORT_BYTES;

    /// Starts a machine that sends this response to the first request, and closes the connection.
    async fn machine(message: impl Into<String>) -> Client {
        let message = message.into();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new([format!("http://{}", listener.local_addr().unwrap())]);
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
            // The client may close the connection early.
            let _written = stream.write_all(message.as_bytes()).await;
        });
        client
    }

    async fn remove(
        client: &mut Client,
        name: &str,
        out: &mut Vec<u8>,
    ) -> Result<(), MachineError> {
        change(client, MachineChange::Remove, name, out).await
    }

    fn is_unreachable(error: &MachineError) -> bool {
        matches!(
            error,
            MachineError::Request(RequestError::Client(ClientError::Unreachable { .. }))
        )
    }

    fn response(status: &str, body: &str) -> String {
        let fields = format!("X-Etcd-Cluster-Id: c1\r\nContent-Length: {}", body.len());
        format!("HTTP/1.1 {status}\r\n{fields}\r\n\r\n{body}")
    }

    #[tokio::test]
    async fn lost_response_to_a_removal_is_reported_as_unknown() {
        timeout::begin();
        let half = response("204 No Content", "");
        for (message, why) in [
            (response("504 Gateway Timeout", "outcome unknown\n"), "outcome unknown"),
            (half[..half.len() / 2].to_owned(), ""),
            (String::new(), ""),
        ] {
            let mut client = machine(message).await;
            let error = remove(&mut client, "two", &mut Vec::new()).await.unwrap_err();
            assert!(matches!(error, MachineError::Unknown { .. }), "{error}");
            let text = ErrorChain(&error).to_string();
            assert!(
                text.contains("machine two may or may not have been removed") && text.contains(why),
                "{text}"
            );
        }
    }

    #[tokio::test]
    async fn failed_connection_is_not_reported_as_an_unknown_removal() {
        timeout::begin();
        let error =
            remove(&mut Client::new(["127.0.0.1:1"]), "two", &mut Vec::new()).await.unwrap_err();
        assert!(is_unreachable(&error), "{error}");
        let mut client = machine(response("503 Service Unavailable", "no leader\n")).await;
        let error = remove(&mut client, "two", &mut Vec::new()).await.unwrap_err();
        assert!(matches!(&error, MachineError::Refused(why) if why == "no leader"), "{error}");
        // A listing changes nothing, so a lost response leaves no doubt.
        let error = list(&mut machine("").await, &mut Vec::new()).await.unwrap_err();
        assert!(is_unreachable(&error), "{error}");
    }

    #[tokio::test]
    async fn response_length_is_limited() {
        timeout::begin();
        let mut client = machine(response("200 OK", &"x".repeat(2 * MAX_SHORT_BYTES))).await;
        let error = list(&mut client, &mut Vec::new()).await.unwrap_err();
        assert!(is_unreachable(&error), "{error}");
    }
}
