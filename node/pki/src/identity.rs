//! `node.json`: the identity of the node that owns a data directory. `init` and `join` write this file last, so a
//! directory that has it is complete.

use super::{
    PkiError,
    store::{Permissions, write},
};
use machine::{Name, member::NodeId};
use serde::{Deserialize, Serialize};
use std::{
    io::{BufReader, Read},
    path::Path,
};

/// The identity of the node that owns a data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeIdentity {
    /// The version of the file format.
    format: u32,
    /// The cluster's id.
    #[serde(with = "hexadecimal")]
    pub cluster: [u8; 16],
    /// The node's id, which never changes.
    pub node: NodeId,
    /// The node's name, which never changes.
    pub name: Name,
    /// How the directory was created.
    pub origin: Origin,
    /// Whether the node has participated in the cluster. Once it has, an empty log means that data was lost.
    pub took_part: bool,
    /// The other nodes at the time of the join. Used until the node's own state has their addresses.
    pub peers: Vec<KnownPeer>,
    /// The registry revision at which `peers` were eligible to vote; 0 for a cluster's first node. Always
    /// written: see [`Self::of_first_layout`].
    #[serde(default)]
    pub peers_revision: u64,
    /// Whether certificates are signed by an external CA. If so, no node holds the CA key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub signed_outside: bool,
}

/// How a data directory was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Origin {
    /// By `init`: the node was a cluster's first.
    Init,
    /// By `join`.
    Join,
}

/// Another node, as it was when this one joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownPeer {
    /// The node's id.
    pub node: NodeId,
    /// `host:port` of its cluster listener.
    pub address: String,
    /// See [`machine::member::Member::public_key`].
    #[serde(with = "hexadecimal")]
    pub public_key: Vec<u8>,
}

const FORMAT: u32 = 1;
/// A cluster has at most [`machine::cap::MEMBERS_MAX`] nodes, so a larger file cannot be valid.
const FILE_BYTES_MAX: u64 = 256 * 1024;

impl NodeIdentity {
    /// The identity of a node that has not participated in the cluster yet.
    #[must_use]
    pub const fn new(cluster: [u8; 16], node: NodeId, name: Name, origin: Origin, peers: Vec<KnownPeer>) -> Self {
        Self {
            format: FORMAT,
            cluster,
            node,
            name,
            origin,
            took_part: false,
            peers,
            peers_revision: 0,
            signed_outside: false,
        }
    }

    /// Marks the node as having participated in the cluster.
    #[must_use]
    pub fn after_taking_part(self) -> Self {
        Self { took_part: true, ..self }
    }

    /// Marks the node's cluster as using an external CA.
    #[must_use]
    pub fn with_certificates_from_outside(self) -> Self {
        Self { signed_outside: true, ..self }
    }

    /// Reads the file; `None` if there is none.
    ///
    /// # Errors
    /// The file cannot be read, is damaged, or was written by a newer release.
    pub fn load(file: &Path) -> Result<Option<Self>, PkiError> {
        let length = match std::fs::metadata(file) {
            Ok(metadata) => metadata.len(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(PkiError::File { file: file.to_owned(), source }),
        };
        let damaged = |what: String| PkiError::Damaged { file: file.to_owned(), what };
        if length > FILE_BYTES_MAX {
            return Err(damaged("it is too large to be the identity of a node".to_owned()));
        }
        if Self::of_first_layout(file).is_some() {
            let what = "the data directory is in the format of commit 8528e00: stop all nodes and run `quorate migrate` \
                        (see docs/upgrade.md)";
            return Err(damaged(what.to_owned()));
        }
        let bytes = std::fs::read(file).map_err(|source| PkiError::File { file: file.to_owned(), source })?;
        let identity: Self = serde_json::from_slice(&bytes)
            .map_err(|error| damaged(format!("it is not the identity of a node: {error}")))?;
        if identity.format != FORMAT {
            return Err(damaged(format!(
                "it has format {}, and this release supports format {FORMAT}",
                identity.format
            )));
        }
        Ok(Some(identity))
    }

    /// Reads the file if it has the first layout (commit 8528e00), the only one without `peers_revision`. Its peers are
    /// dropped, because they have no public keys.
    #[must_use]
    pub fn of_first_layout(file: &Path) -> Option<Self> {
        let reader = BufReader::new(std::fs::File::open(file).ok()?.take(FILE_BYTES_MAX));
        let mut fields: serde_json::Map<_, _> = serde_json::from_reader(reader).ok()?;
        if fields.contains_key("peers_revision") {
            return None;
        }
        fields.get_mut("peers")?.as_array_mut()?.clear();
        serde_json::from_value(fields.into()).ok().filter(|identity: &Self| identity.format == FORMAT)
    }

    /// Writes the file atomically.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn save(&self, file: &Path) -> Result<(), PkiError> {
        let mut json = serde_json::to_vec_pretty(self)
            .map_err(|error| PkiError::Damaged { file: file.to_owned(), what: error.to_string() })?;
        json.push(b'\n');
        write(file, &json, Permissions::Readable)
    }
}

/// Bytes as hexadecimal text.
mod hexadecimal {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(bytes: &impl AsRef<[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&hex::encode(bytes))
    }

    pub fn deserialize<'de, D: Deserializer<'de>, T: TryFrom<Vec<u8>>>(deserializer: D) -> Result<T, D::Error> {
        let bytes = hex::decode(String::deserialize(deserializer)?).map_err(D::Error::custom)?;
        T::try_from(bytes).map_err(|_| D::Error::custom("wrong length"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_round_trips_through_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("node.json");
        assert_eq!(NodeIdentity::load(&file).unwrap(), None);
        let peers = vec![KnownPeer { node: 1, address: "a:1".to_owned(), public_key: vec![0x30, 1] }];
        let identity = NodeIdentity::new([9; 16], 4, Name::new("n4").unwrap(), Origin::Join, peers);
        identity.save(&file).unwrap();
        assert!(!std::fs::read_to_string(&file).unwrap().contains("outside"), "an older release reads it too");
        assert_eq!(NodeIdentity::load(&file).unwrap(), Some(identity.clone()));
        let identity = identity.with_certificates_from_outside();
        identity.save(&file).unwrap();
        assert_eq!(NodeIdentity::load(&file).unwrap(), Some(identity));
    }

    #[test]
    fn the_error_names_a_damaged_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("node.json");
        for text in ["", "{}", "{\"format\":2,\"cluster\":\"00\"}"] {
            std::fs::write(&file, text).unwrap();
            let error = NodeIdentity::load(&file).unwrap_err().to_string();
            assert!(error.contains("node.json: it is not the identity"), "{error}");
        }
    }
}
