//! The notation of a setting's row, and what follows from it.
//!
//! ```text
//! /// Number of backups to keep.
//! keep: u32 as "NUMBER" = 28, positive;
//! /// Folder for backups. [default: none]
//! folder: PathBuf as "FOLDER";
//! ```
//!
//! The comment is the help. Each row is an optional field, which has the value as it was written. A default is
//! anything that prints as a user would write it, and may be followed by a function of `bounds`. Such a row also has
//! a method, here `keep()`, which returns the checked value or the default. Any other row describes its default in the
//! comment. The placeholder of a list ends with `,…`.

use crate::config::{
    ConfigError, setting,
    value::{
        AccessLog, Address, AdminLogTarget, Bind, CertificateFiles, ClientCertificates, LogFormat, OtlpProtocol,
        SampleRule, TelemetrySignal, TimingProfile,
    },
};
use ipnet::IpNet;
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    fmt::Display,
    net::{IpAddr, SocketAddr},
    num::NonZeroU16,
    path::{Path, PathBuf},
    str::FromStr,
};
use units::{ByteSize, Span};

/// Declares the settings of one section, whose names begin with the prefix. It needs `row` and `bounds` in scope.
macro_rules! settings {
    (
        $(#[$attribute:meta])*
        $section:ident, $prefix:literal {
            $(
                $(#[doc = $help:literal])+
                $name:ident: $kind:ty as $placeholder:literal $(= $default:expr $(, $bound:ident)?)?;
            )+
        }
        $(sections { $($inner:ident: $inner_kind:ident;)+ })?
    ) => {
        #[derive(Clone, Debug, Default, serde::Deserialize, clap::Args)]
        #[serde(deny_unknown_fields, default)]
        $(#[$attribute])*
        pub struct $section {
            $(
                $(#[doc = $help])+
                #[arg(
                    id = concat!($prefix, stringify!($name)),
                    long = row::flag(concat!($prefix, stringify!($name))),
                    env = row::variable(concat!($prefix, stringify!($name))),
                    value_name = $placeholder,
                    value_delimiter = row::delimiter($placeholder),
                    help = row::help(concat!($($help),+), &[$($default.to_string())?]),
                    // The man page has only the long help of an argument that `-h` omits.
                    long_help = row::help(concat!($($help),+), &[$($default.to_string())?]),
                    hide_short_help = !row::is_common(concat!($prefix, stringify!($name)))
                )]
                pub $name: Option<$kind>,
            )+
            $($(
                /// The section of this name.
                #[command(flatten)]
                pub $inner: $inner_kind,
            )+)?
        }

        impl $section {
            /// Merges two layers of settings: values that are not set in `self` come from `under`.
            #[must_use]
            pub fn or(self, under: Self) -> Self {
                Self {
                    $($name: self.$name.or(under.$name),)+
                    $($($inner: self.$inner.or(under.$inner),)+)?
                }
            }

            /// Resolves relative paths against a folder.
            pub(super) fn resolve(&mut self, folder: &std::path::Path) {
                $(row::SettingValue::resolve(&mut self.$name, folder);)+
                $($(self.$inner.resolve(folder);)+)?
            }

            $($(
                pub(super) fn $name(&self) -> Result<$kind, $crate::config::ConfigError> {
                    let name = concat!($prefix, stringify!($name));
                    let value: $kind = row::or_default(name, self.$name.as_ref(), &$default)?;
                    $(bounds::$bound(&value).map_err(|message| $crate::config::setting(name, message))?;)?
                    Ok(value)
                }
            )?)+
        }
    };
}
pub(super) use settings;

/// Whether `-h` shows a setting. `--help` shows all of them, which takes many screens.
pub(super) fn is_common(name: &str) -> bool {
    let of_node = ["name", "data_dir", "zone", "log_level", "encryption.key_file"];
    let addresses = ["gateway.bind", "gateway_tls.bind", "cluster.bind", "cluster.advertise", "ops.bind"];
    of_node.contains(&name) || addresses.contains(&name)
}

/// `gateway-lag-max` for `gateway.lag_max`.
pub(super) fn flag(name: &str) -> &'static str {
    interned(name.replace(['.', '_'], "-"))
}

/// `QUORATE_GATEWAY_LAG_MAX` for `gateway.lag_max`.
pub(super) fn variable(name: &str) -> &'static str {
    interned(format!("QUORATE_{}", name.replace('.', "_").to_ascii_uppercase()))
}

/// clap needs static names, and several commands have the settings. Each name is allocated once.
fn interned(text: String) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock();
    let known: Option<&'static str> = names.get(text.as_str()).copied();
    known.unwrap_or_else(|| {
        let name: &'static str = text.leak();
        names.insert(name);
        name
    })
}

pub(super) fn delimiter(placeholder: &str) -> Option<char> {
    placeholder.ends_with(",…").then_some(',')
}

/// `default` has at most one entry. clap must not know it as a default, which would override the settings file.
pub(super) fn help(comment: &str, default: &[String]) -> String {
    let comment = comment.trim_start();
    default.first().map_or_else(|| comment.to_owned(), |default| format!("{comment} [default: {default}]"))
}

/// The written value, or else the default, which is parsed like a flag.
pub(super) fn or_default<T>(name: &'static str, written: Option<&T>, default: &dyn Display) -> Result<T, ConfigError>
where
    T: Clone + FromStr,
    T::Err: Display,
{
    match written {
        Some(value) => Ok(value.clone()),
        None => default.to_string().parse::<T>().map_err(|error| setting(name, error.to_string())),
    }
}

/// A type that a setting may have.
pub(super) trait SettingValue {
    /// Resolves the relative paths in the value against a folder.
    fn resolve(&mut self, folder: &Path);
}

impl SettingValue for PathBuf {
    fn resolve(&mut self, folder: &Path) {
        *self = folder.join(self.as_path());
    }
}

impl SettingValue for CertificateFiles {
    fn resolve(&mut self, folder: &Path) {
        self.certificate.resolve(folder);
        self.key.resolve(folder);
    }
}

impl SettingValue for AccessLog {
    fn resolve(&mut self, folder: &Path) {
        if let Self::File(path) = self {
            path.resolve(folder);
        }
    }
}

impl SettingValue for AdminLogTarget {
    fn resolve(&mut self, folder: &Path) {
        if let Self::File(path) = self {
            path.resolve(folder);
        }
    }
}

impl<T: SettingValue> SettingValue for Option<T> {
    fn resolve(&mut self, folder: &Path) {
        if let Some(value) = self {
            value.resolve(folder);
        }
    }
}

impl<T: SettingValue> SettingValue for Vec<T> {
    fn resolve(&mut self, folder: &Path) {
        self.iter_mut().for_each(|value| value.resolve(folder));
    }
}

macro_rules! without_paths {
    ($($kind:ty),*) => {$(
        impl SettingValue for $kind {
            fn resolve(&mut self, _: &Path) {}
        }
    )*};
}
without_paths!(bool, u8, u16, u32, f64, NonZeroU16, String, Span, ByteSize, IpAddr, IpNet, SocketAddr, Address, Bind);
without_paths!(ClientCertificates, LogFormat, OtlpProtocol, SampleRule, TelemetrySignal, TimingProfile);
