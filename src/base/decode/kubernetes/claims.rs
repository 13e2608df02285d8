//! The addresses and ports of a Service, and the objects that record them as allocated.

use std::fmt;
use std::net::IpAddr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use etcd_log::Value;
use prost::Message;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::metadata::read;

/// What only one Service may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Claim {
    Port(u32),
    Address(IpAddr),
}

#[derive(Message, Deserialize)]
struct Service {
    #[prost(message, optional, tag = "2")]
    spec: Option<ServiceSpec>,
}

#[derive(Message, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ServiceSpec {
    #[prost(message, repeated, tag = "1")]
    ports: Vec<ServicePort>,
    #[prost(string, tag = "3")]
    #[serde(rename = "clusterIP")]
    first_address: String,
    #[prost(uint32, tag = "12")]
    health_check_node_port: u32,
    #[prost(string, repeated, tag = "18")]
    #[serde(rename = "clusterIPs")]
    addresses: Vec<String>,
}

#[derive(Message, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ServicePort {
    #[prost(uint32, tag = "5")]
    node_port: u32,
}

#[derive(Message, Deserialize)]
struct IpAddress {
    #[prost(message, optional, tag = "2")]
    spec: Option<IpAddressSpec>,
}

#[derive(Message, Deserialize)]
#[serde(rename_all = "camelCase")]
struct IpAddressSpec {
    #[prost(message, optional, tag = "1")]
    parent_ref: Option<ServiceName>,
}

#[derive(Message, Deserialize)]
pub struct ServiceName {
    #[prost(string, tag = "3")]
    pub namespace: String,
    #[prost(string, tag = "4")]
    pub name: String,
}

#[derive(Message, Deserialize)]
struct RangeAllocation {
    /// `30000-32767`, or `10.96.0.0/12`.
    #[prost(string, tag = "2")]
    range: String,
    /// A big-endian number. Its lowest bit is the first port, or the address after that of the network.
    #[prost(bytes = "vec", tag = "3")]
    #[serde(deserialize_with = "from_base64")]
    data: Vec<u8>,
}

/// Returns the claims of a Service; `None` if it cannot be read.
pub fn claims_of(service: &Value) -> Option<Vec<Claim>> {
    let spec = read::<Service>(service)?.spec.unwrap_or_default();
    let ports = spec.ports.iter().map(|port| port.node_port).chain([spec.health_check_node_port]);
    let ports = ports.filter(|port| *port != 0).map(Claim::Port);
    let addresses = spec.addresses.iter().chain([&spec.first_address]);
    Some(ports.chain(addresses.filter_map(|text| text.parse().ok()).map(Claim::Address)).collect())
}

/// Returns the Service for which an `IPAddress` is allocated.
pub fn service_of_address(address: &Value) -> Option<ServiceName> {
    read::<IpAddress>(address)?.spec?.parent_ref
}

/// Returns whether a `RangeAllocation` has a claim.
pub fn is_in_bitmap(bitmap: &Value, claim: Claim) -> bool {
    let Some(RangeAllocation { range, data }) = read(bitmap) else { return false };
    let Some(bit) = offset_in(&range, claim) else { return false };
    data.iter().nth_back(bit / 8).is_some_and(|byte| byte & (1 << (bit % 8)) != 0)
}

fn offset_in(range: &str, claim: Claim) -> Option<usize> {
    let first = range.split(['-', '/']).next()?;
    let offset = match claim {
        Claim::Port(port) => u128::from(port.checked_sub(first.parse().ok()?)?),
        Claim::Address(address) => {
            number_of(address).checked_sub(number_of(first.parse().ok()?))?.checked_sub(1)?
        }
    };
    offset.try_into().ok()
}

fn number_of(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn from_base64<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    BASE64_STANDARD.decode(String::deserialize(from)?).map_err(D::Error::custom)
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Port(port) => write!(f, "node port {port}"),
            Self::Address(address) => write!(f, "address {address}"),
        }
    }
}
