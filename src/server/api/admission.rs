//! Whether a request of a client is served, and for which user.

use std::time::Duration;

use etcd_base::metrics::ShedReason;
use etcd_base::util::network::network;
use etcd_cluster::authentication::{LoginError, Principal};
use etcd_machine::operations::Client;

use super::clients::{Clients, Port};
use super::transport::error_code::ErrorCode;
use super::transport::grpc::{Code, Failure};
use super::transport::limits::RateKey;
use super::v1::problem::Problem;
use super::v3;

impl Clients {
    /// Authenticates a client by the credentials that it shows, and counts its request. Without valid
    /// credentials, a request that `is_open` is admitted too.
    pub(super) async fn admit(
        &self,
        shown: Option<&[u8]>,
        is_open: bool,
        is_counted: bool,
    ) -> Result<Client, NotAdmitted> {
        let (Port { node, rates, .. }, visitor) = (&*self.port, &self.visitor);
        if visitor.awaits_authentication && !is_open && !node.summary().access.is_enabled() {
            return Err(NotAdmitted::OtherHost);
        }
        if !is_open && !visitor.is_trusted() && node.is_closed_mirror() {
            return Err(NotAdmitted::ClosedMirror);
        }
        let principal = match node.recall(visitor, shown) {
            Some(principal) => principal,
            None if is_open => Principal::Anonymous,
            // Boxed, because few requests need a full login, and all others would reserve memory for
            // it.
            None => {
                let login = Box::pin(node.log_in(visitor, shown.unwrap_or_default()));
                login.await.map_err(NotAdmitted::Login)?
            }
        };
        let is_counted = is_counted && principal != Principal::Owner;
        if let Some(rates) = rates.as_ref().filter(|_| is_counted) {
            let key = principal
                .claimed_user(&node.summary().access)
                .map_or(RateKey::Address(network(visitor.address)), RateKey::User);
            if let Err(wait) = rates.count(&key) {
                node.metrics().shed(ShedReason::Rate);
                return Err(NotAdmitted::Rate(wait));
            }
        }
        Ok(node.client(principal).at_address(visitor.address).trusted_if(visitor.is_trusted()))
    }
}

/// Why a client is not served.
#[derive(Debug)]
pub(super) enum NotAdmitted {
    /// Its credentials are wrong.
    Login(LoginError),
    /// It has sent too many requests, and has to wait.
    Rate(Duration),
    /// It has to wait until authentication is enabled.
    OtherHost,
    /// The same, on a mirror whose source needs credentials.
    ClosedMirror,
}

impl From<NotAdmitted> for Failure {
    fn from(error: NotAdmitted) -> Self {
        match error {
            NotAdmitted::Login(error) => error.into(),
            NotAdmitted::Rate(_) => v3::TOO_MANY_REQUESTS,
            NotAdmitted::OtherHost => Self(
                Code::Unavailable,
                "ETCD_ROOT_PASSWORD is set, but authentication is disabled: enable it on the host of this member",
            ),
            NotAdmitted::ClosedMirror => Self(
                Code::PermissionDenied,
                "the source of this mirror needs credentials, but authentication is disabled here: on its host, give commands -d DIR, or run etcd user add root -d DIR and etcd auth enable -d DIR",
            ),
        }
    }
}

impl From<NotAdmitted> for Problem {
    fn from(error: NotAdmitted) -> Self {
        match error {
            NotAdmitted::Login(error) => error.into(),
            NotAdmitted::Rate(wait) => {
                Self::too_early(ErrorCode::TooManyRequests, "too many requests", wait)
            }
            NotAdmitted::OtherHost => Self::unavailable(
                ErrorCode::NotReady,
                "ETCD_ROOT_PASSWORD is set, but authentication is disabled: enable it on the host of this machine",
            ),
            NotAdmitted::ClosedMirror => Self::new(
                ErrorCode::NotPermitted,
                "the source of this mirror needs credentials, but authentication is disabled here: on its host, give commands -d DIR, or run etcd user add root -d DIR and etcd auth enable -d DIR",
            ),
        }
    }
}
