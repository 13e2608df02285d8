//! Permits: permissions that are checked again while a long request runs.

use etcd_log::{AuthenticatedCommand, Command, EventNumber, KeyPath, KeyRange, UserName};
use etcd_projections::{Denied, Permission};

use crate::authentication::Principal;
use crate::publishing::published::StateReader;

/// A permission to continue reading.
#[derive(Clone, Debug)]
pub struct Permit {
    principal: Principal,
    /// Whether a closed mirror serves the client.
    is_trusted: bool,
    required: Permission,
    /// The last event that had changed permissions when this was checked.
    checked_at: EventNumber,
}

impl Permit {
    /// Checks a permission against the current state.
    pub fn of(
        principal: &Principal,
        is_trusted: bool,
        published: &StateReader,
        required: Permission,
    ) -> Result<Self, Denied> {
        let access = published.access();
        principal.permit(&access, &required)?;
        require_open(is_trusted, published)?;
        Ok(Self {
            principal: principal.clone(),
            is_trusted,
            required,
            checked_at: access.changed(),
        })
    }

    /// Returns the range to which the read is limited, if the permission is for one.
    pub fn range(&self) -> Option<&KeyRange> {
        if let Permission::ReadRange(range) = &self.required { Some(range) } else { None }
    }

    /// Returns whether a key is outside that range. A reader of the directory around it must omit the key.
    pub fn excludes(&self, key: &KeyPath) -> bool {
        self.range().is_some_and(|range| !range.holds(key))
    }

    /// Checks the permission again if any permission has changed.
    pub fn check(&mut self, published: &StateReader) -> Result<(), Denied> {
        if published.access_changed() != self.checked_at {
            let access = published.access();
            self.principal.permit(&access, &self.required)?;
            self.checked_at = access.changed();
        }
        require_open(self.is_trusted, published)
    }
}

/// Refuses a client that is not trusted while the cluster is a closed mirror. Without authentication, it would have
/// every permission.
pub fn require_open(is_trusted: bool, published: &StateReader) -> Result<(), Denied> {
    if !is_trusted && published.summary().is_closed_mirror {
        return Err(Denied { by: None, wanted: Permission::Read(KeyPath::root()) });
    }
    Ok(())
}

/// Adds the user to a command.
pub fn authored(by: Option<UserName>, command: Command) -> Command {
    match by {
        Some(user) => Command::By(AuthenticatedCommand { user, command: Box::new(command) }),
        None => command,
    }
}
