//! The messages about authentication, users and roles.

use etcd_log::{KeyRange, Right};

use super::keys::ResponseHeader;
use super::message::{self, enumerations, messages};

messages! {
    AuthenticateRequest {
        "1" name: string,
        "2" password: string,
    }

    AuthenticateResponse {
        "1" header: ResponseHeader,
        "2" token: string,
    }

    AuthStatusResponse {
        "1" header: ResponseHeader,
        "2" enabled: bool,
        "3" auth_revision as "authRevision": uint64,
    }

    #[serde(deny_unknown_fields)]
    UserRequest {
        "1" name: string,
    }

    #[serde(deny_unknown_fields)]
    UserAddRequest {
        "1" name: string,
        "2" password: string,
        "3" options: UserAddOptions,
        "4" hashed_password: string,
    }

    #[serde(deny_unknown_fields)]
    UserAddOptions {
        "1" no_password: bool,
    }

    #[serde(deny_unknown_fields)]
    PasswordRequest {
        "1" name: string,
        "2" password: string,
        "3" hashed_password: string,
    }

    #[serde(deny_unknown_fields)]
    GrantRoleRequest {
        "1" user: string,
        "2" role: string,
    }

    #[serde(deny_unknown_fields)]
    RevokeRoleRequest {
        "1" name: string,
        "2" role: string,
    }

    UsersResponse {
        "1" header: ResponseHeader,
        "2" users: repeated unchecked string,
    }

    #[serde(deny_unknown_fields)]
    RoleAddRequest {
        "1" name: string,
    }

    #[serde(deny_unknown_fields)]
    RoleRequest {
        "1" role: string,
    }

    #[serde(deny_unknown_fields)]
    GrantRequest {
        "1" name: string,
        "2" perm: RangePermission,
    }

    #[serde(deny_unknown_fields)]
    RevokeRequest {
        "1" role: string,
        "2" key: bytes,
        "3" range_end: bytes,
    }

    /// The end is empty for one key, and a zero byte for none.
    #[serde(deny_unknown_fields)]
    RangePermission {
        "1" perm_type as "permType": enumeration "PermissionType",
        "2" key: bytes,
        "3" range_end: bytes,
    }

    RoleResponse {
        "1" header: ResponseHeader,
        "2" perm: repeated RangePermission,
    }

    RolesResponse {
        "1" header: ResponseHeader,
        "2" roles: repeated unchecked string,
    }
}

enumerations! {
    PermissionType { Read = 0 "READ", Write = 1 "WRITE", ReadWrite = 2 "READWRITE", }
}

impl RangePermission {
    pub fn new(range: &KeyRange, right: Right) -> Self {
        let kind = match right {
            Right::Read => PermissionType::Read,
            Right::Write => PermissionType::Write,
            Right::ReadWrite => PermissionType::ReadWrite,
        };
        let end = if range.is_one_key() { b"" } else { range.end().unwrap_or(b"\0") };
        Self { perm_type: kind.into(), key: range.start().to_vec(), range_end: end.to_vec() }
    }

    /// Returns its right; `None` if the type is unknown.
    pub fn right(&self) -> Option<Right> {
        Some(match PermissionType::try_from(self.perm_type).ok()? {
            PermissionType::Read => Right::Read,
            PermissionType::Write => Right::Write,
            PermissionType::ReadWrite => Right::ReadWrite,
        })
    }

    /// Returns what it permits in etcd; `None` if that is nothing.
    pub fn parse(&self) -> Option<(KeyRange, Right)> {
        let range = match &*self.range_end {
            b"" => KeyRange::new(&self.key, Some(&[&*self.key, b"\0"].concat())),
            b"\0" => KeyRange::new(&self.key, None),
            end => KeyRange::new(&self.key, Some(end)),
        };
        Some((range.ok()?, self.right()?))
    }
}
