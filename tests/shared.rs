//! The development cluster that all non-destructive tests share. Each test gets a [`Corner`] of it: its own host name,
//! consumer, key and routes.

use std::sync::OnceLock;
use tests::{Ctl, Dev, DevOptions, json::text};

/// The shared cluster. It is killed when the test program ends, which under cargo-nextest is after one test.
pub fn dev() -> &'static Dev {
    static DEV: OnceLock<Dev> = OnceLock::new();
    tests::calendar::avoid_midnight();
    DEV.get_or_init(|| Dev::start_beside(DevOptions::default()))
}

/// One test's own resources in the shared cluster.
pub struct Corner {
    /// The name of the consumer and the upstream, and the prefix of each route name.
    pub name: String,
    /// Its host name.
    pub host: String,
    /// Its consumer's key.
    pub key: String,
    /// The key's id.
    pub key_id: String,
}

impl Corner {
    /// Creates a corner with the routes of [`Corner::resources`]. The name must be unique among the tests.
    pub fn make(name: &str) -> Self {
        let ctl = dev().ctl();
        ctl.apply(&Self::resources(name, &dev_echo()));
        let made = ctl.json(["keys", "create", "--consumer", name]);
        Self {
            name: name.to_owned(),
            host: format!("{name}.test"),
            key: text(&made, "key").to_owned(),
            key_id: text(&made, "id").to_owned(),
        }
    }

    /// `/open/…` permits every client, `/guarded/…` the consumer's GET and POST, `/closed/…` no client.
    pub fn resources(name: &str, upstream: &str) -> String {
        format!(
            r#"
upstreams:
  {name}: {{ targets: ["{upstream}"] }}
consumers:
  {name}: {{ roles: [{name}-caller], env: prod }}
routes:
  {name}-open: {{ hosts: ["{name}.test"], paths: ["/open/{{*rest}}"], upstream: {name}, authenticate: [none], policies: off }}
  {name}-guarded: {{ hosts: ["{name}.test"], paths: ["/guarded/{{*rest}}"], methods: [GET, POST], upstream: {name} }}
  {name}-closed: {{ hosts: ["{name}.test"], paths: ["/closed/{{*rest}}"], upstream: {name} }}
policies:
  {name}: |
    permit(principal in Role::"{name}-caller", action, resource == Route::"{name}-guarded");
"#
        )
    }

    /// A GET below `/guarded/` with the key.
    pub fn guarded(&self) -> tests::client::Call {
        self.guarded_with(&self.key)
    }

    /// A GET below `/guarded/` with the given key.
    pub fn guarded_with(&self, key: &str) -> tests::client::Call {
        tests::client::get("/guarded/x").host(&self.host).key(key)
    }

    /// A GET below `/open/`.
    pub fn open(&self, rest: &str) -> tests::client::Call {
        tests::client::get(&format!("/open/{rest}")).host(&self.host)
    }
}

/// The `quoratectl` client for the shared cluster.
pub fn ctl() -> Ctl {
    dev().ctl()
}

/// The URL of the echo upstream, for use in a resource file.
pub fn dev_echo() -> String {
    format!("http://{}", dev().ready().echo.as_deref().expect("dev runs an echo"))
}
