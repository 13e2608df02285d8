//! Carries out the plan of a start: adopts a restored member of etcd, or forces a new cluster.
//!
//! ```text
//! adopt   convert member/ in drafts/ ─▶ no earlier cluster responds ─▶ swap (`directory::adoption`)
//! force   no other member responds ─▶ as `etcd recover`
//! ```
//!
//! Afterwards the directory is one that `etcd restore` or `etcd recover` could have left. The ports are bound
//! before, so health checks get a response, and the earlier member on this computer has stopped.

use std::error::Error;
use std::mem::take;
use std::path::Path;
use std::sync::Arc;

use etcd_base::util::blocking::blocking;
use etcd_base::util::printable::Printable;
use etcd_cluster::peers::Connect;
use etcd_storage::directory::adoption::Adoption;
use etcd_storage::directory::data_dir::{DataDir, DataDirError, Identity, identity_of};
use etcd_storage::directory::release::Release;
use etcd_storage::directory::restored_file::RestoredFile;
use etcd_storage::etcd_files::member::RestoredMember;
use tokio::task::block_in_place;

use super::bootstrap::{follow_restore, name_restored};
use super::earlier_cluster::{Responder, find_responder, stored_members};
use super::error::ServeError;
use super::listen::Listeners;
use super::options::Options;
use super::plan::{PlanError, StartPlan, forces_new_cluster};
use crate::api::{NewMachine, PeerPort};

/// The result of a tool.
pub type ToolResult = Result<(), Box<dyn Error + Send + Sync>>;

/// The tools that a start may need. They are in a higher layer, so the caller provides them.
#[derive(Clone, Copy, Debug)]
pub struct StartTools {
    /// Creates the machine for a restored member in an empty directory, as `etcd restore` does.
    pub restore: fn(&RestoredMember, &Path) -> ToolResult,
    /// Makes a machine the only member of a new cluster, as `etcd recover` does.
    pub recover: fn(&DataDir, Identity, Option<Release>) -> ToolResult,
}

/// What the steps of a plan work with.
pub(super) struct Preparation<'a> {
    pub(super) data_dir: &'a DataDir,
    pub(super) listeners: &'a Listeners,
    pub network: &'a Arc<dyn Connect>,
    pub(super) tools: StartTools,
}

impl Preparation<'_> {
    /// Changes the directory as planned, and the options to fit it.
    pub(super) async fn run(
        &self,
        plan: StartPlan,
        options: &mut Options,
    ) -> Result<(), ServeError> {
        let is_forced = forces_new_cluster(options);
        if options.force_new_cluster && !is_forced {
            tracing::warn!(
                "ignoring --force-new-cluster, since the last start had it too; remove it from the settings; to drop the other members again, run etcd recover --force-new-cluster -d DIR"
            );
        }
        match plan {
            StartPlan::New if is_forced => {
                tracing::warn!("ignoring --force-new-cluster, since this machine has no data");
            }
            StartPlan::New | StartPlan::Resume => {}
            StartPlan::ForceNewCluster => {
                // The settings usually list the lost members.
                let listed = take(&mut options.join);
                self.as_new_machine(self.force_new_cluster(options, listed)).await?;
            }
            StartPlan::Adopt(member) => {
                warn_of_other_address(&member, options);
                let listed = if is_forced { take(&mut options.join) } else { options.join.clone() };
                self.as_new_machine(self.adopt(member, &listed)).await?;
                follow_restore(self.data_dir, options)?;
            }
        }
        Ok(())
    }

    /// Runs a step, and meanwhile responds at the peer port that this machine has no cluster. Members that
    /// start together ask each other, and each asks itself if it is listed.
    async fn as_new_machine<T>(&self, step: impl Future<Output = T>) -> T {
        let (Listeners { ports, peer_port, .. }, new) = (self.listeners, NewMachine::new(&[]));
        new.set_waiting(false);
        tokio::select! {
            never = new.serve(&ports.peers, peer_port) => match never {},
            done = step => done,
        }
    }

    async fn adopt(&self, member: RestoredMember, listed: &[String]) -> Result<(), ServeError> {
        let (name, count) = (Printable(member.name.clone()), member.members.len());
        tracing::info!("adopting member/, which etcdutl has restored for {name}; members: {count}");
        let adoption = Adoption::begin(self.data_dir).map_err(DataDirError::from)?;
        let (draft, restore) = (adoption.draft(), self.tools.restore);
        let converted = blocking(move || restore(&member, &draft)).await;
        converted.map_err(|error| PlanError::Failed("adopt member/", error))?;
        self.check_no_earlier_cluster(&adoption.draft(), listed).await?;
        let aside = block_in_place(|| adoption.finish()).map_err(DataDirError::from)?;
        tracing::info!("moved member/ and any earlier data to {}", aside.display());
        Ok(())
    }

    /// Asks the members of the restore, of the settings and of the earlier data. The only cluster that may
    /// respond is the one that the new machine in `draft` is going to join.
    async fn check_no_earlier_cluster(
        &self,
        draft: &Path,
        listed: &[String],
    ) -> Result<(), ServeError> {
        let restored = RestoredFile::read(draft).map_err(DataDirError::from)?;
        let joins = identity_of(draft)?.is_none();
        let origin = restored.as_ref().map(|it| it.origin).filter(|_| joins);
        // The earlier data may be damaged, which is a reason for a restore.
        let earlier = self.data_dir.identity().ok().flatten().map(|it| it.cluster);
        let stored = block_in_place(|| stored_members(self.data_dir)).unwrap_or_default();
        let addresses = (restored.into_iter().flat_map(|it| it.others))
            .chain(listed.iter().cloned())
            .chain(stored.values().map(ToString::to_string));
        let is_earlier = |responder| match responder {
            Responder::Etcd => true,
            Responder::Member(id) => Some(id) == earlier || !origin.is_some_and(|it| it.is_of(id)),
        };
        let found = find_responder(addresses, self.network, is_earlier).await;
        found.map_or(Ok(()), |address| Err(PlanError::EarlierCluster(address).into()))
    }

    async fn force_new_cluster(
        &self,
        options: &Options,
        listed: Vec<String>,
    ) -> Result<(), ServeError> {
        let data_dir = self.data_dir;
        let known = data_dir.identity()?.ok_or_else(|| DataDirError::Empty(data_dir.path().into()));
        let identity = name_restored(data_dir, options, known?)?;
        options.check_name(&identity, data_dir)?;
        // If the log cannot be read, the recovery reports that.
        let mut others = block_in_place(|| stored_members(data_dir)).unwrap_or_default();
        others.remove(&identity.node);
        let is_plain = matches!(self.listeners.peer_port, PeerPort::Plain);
        if is_plain && others.values().any(|address| address.starts_with("https://")) {
            return Err(PlanError::WithoutTls.into());
        }
        // Any cluster counts: a member with the same flag has a new id already.
        let addresses = others.values().map(ToString::to_string).chain(listed);
        if let Some(address) = find_responder(addresses, self.network, |_| true).await {
            return Err(PlanError::Survivor(address).into());
        }
        let recovered =
            block_in_place(|| (self.tools.recover)(data_dir, identity, options.compatible_with));
        Ok(recovered.map_err(|error| PlanError::Failed("force a new cluster", error))?)
    }
}

/// Warns if the settings lack the peer URL of the restore. etcd takes it from its data instead.
fn warn_of_other_address(member: &RestoredMember, options: &Options) {
    let (announced, all) = (options.peer_address(), &member.members);
    let own = all.iter().find(|(name, _)| *name == member.name && all.len() > 1);
    if let Some((_, restored)) = own.filter(|(_, address)| *address != announced) {
        tracing::warn!(
            "this member was restored with the peer address {}, but announces {announced}; if others cannot reach that, set --initial-advertise-peer-urls",
            Printable(restored)
        );
    }
}
