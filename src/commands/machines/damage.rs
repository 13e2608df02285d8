//! `etcd machine drop-damaged`: says which history has to go with a damaged file, and deletes it on request.

use std::io::Write;

use etcd_base::util::printable::Printable;
use etcd_follow::{Client, Method, Request, StatusCode};
use etcd_machine::upkeep::DamagedHistory;

use super::MachineError;
use crate::shared::client::{LONG_TIMEOUT, SERVER_TIMEOUT_SECONDS, ask};

/// Prints what would go, and how to confirm that.
pub(crate) async fn show(client: &mut Client, out: &mut impl Write) -> Result<(), MachineError> {
    let body = send(client, Request::new(Method::GET, "/v1/damage")).await?;
    let DamagedHistory { file, last_index, last_time } = serde_json::from_slice(&body)?;
    writeln!(out, "sealed file {} is damaged", Printable(&file))?;
    writeln!(
        out,
        "this machine would lose all history up to command {last_index}, of {last_time}; current keys stay"
    )?;
    writeln!(out, "if no other machine and no copy has that file, add --up-to {}", last_index.0)?;
    Ok(())
}

/// Deletes the history up to a command.
pub(crate) async fn drop_up_to(
    client: &mut Client,
    last: u64,
    out: &mut impl Write,
) -> Result<(), MachineError> {
    let request = Request::new(Method::POST, "/v1/damage").form("to", last);
    send(client, request.form("timeout", SERVER_TIMEOUT_SECONDS).timeout(LONG_TIMEOUT)).await?;
    Ok(writeln!(out, "deleted the history up to command #{last}")?)
}

async fn send(client: &mut Client, request: Request) -> Result<bytes::Bytes, MachineError> {
    let response = ask(client, request).await?;
    match response.status {
        StatusCode::OK | StatusCode::NO_CONTENT => Ok(response.body),
        _ => Err(MachineError::Refused(response.message())),
    }
}
