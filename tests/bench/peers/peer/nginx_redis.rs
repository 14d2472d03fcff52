//! nginx with Lua and Redis, for a limit across all gateways: a one-second window (`INCR`) or a token bucket (a
//! script).

use super::{Group, Peer, Program, Rule, Solution, Together, find, nginx::Wanted, redis, version};
use crate::{
    row::Stack,
    site::{RATE, Site, write},
};
use std::path::Path;

/// Where Debian puts modules.
const MODULES: &str = "/usr/lib/nginx/modules";
const LIMIT: &str = include_str!("limit.lua");

/// The rate limiting algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NginxRedis {
    /// A fixed window with `INCR`. It is cheap, but admits up to twice the limit around a window boundary.
    Window,
    /// A token bucket in a script, which enforces the limit exactly.
    Bucket,
}

impl Peer for NginxRedis {
    fn name(&self) -> &'static str {
        match self {
            Self::Window => "nginx-redis",
            Self::Bucket => "nginx-redis-bucket",
        }
    }

    fn version(&self) -> Option<String> {
        let nginx = version(&find("nginx", None)?, "-v")?;
        let redis = version(&find("redis-server", None)?, "--version")?;
        Path::new(MODULES).join("ngx_http_lua_module.so").is_file().then(|| format!("{nginx}, Lua; {redis}"))
    }

    fn install(&self) -> &'static str {
        "apt-get install nginx-light libnginx-mod-http-lua lua-resty-core lua-resty-lrucache redis-server"
    }

    fn solve(&self, stack: Stack, site: &Site) -> Option<Box<dyn Solution>> {
        let how = match (stack, self) {
            (Stack::GlobalLimit, Self::Window) => "INCR",
            (Stack::GlobalLimit, Self::Bucket) => "bucket in a script",
            (Stack::Full, Self::Window) => "map + INCR + access log",
            _ => return None,
        };
        let store = redis::program(site)?;
        let wanted = Wanted { stack, ..self.limit(RATE, RATE, Some("503"), &store, site) };
        Some(Box::new(wanted.configure(how, vec![store], site)))
    }

    /// Except for a crowd, it fails open, as is common: requests pass if Redis does not respond.
    fn together(&self, rule: &Rule, site: &Site, core: &str) -> Option<Result<Box<dyn Together>, String>> {
        let store = redis::program(site)?;
        let without = rule.for_each_caller.and(Some("503"));
        let gateway =
            |_| self.limit(rule.rate, rule.burst, without, &store, site).configure("", Vec::new(), site).programs;
        let gateways = (0..rule.gateways).flat_map(gateway).collect();
        Some(Group::start(Some(store), gateways, core))
    }
}

impl NginxRedis {
    /// An nginx configuration that enforces this limit. `without` is the status if Redis does not respond; `None` fails
    /// open.
    fn limit(self, rate: u64, burst: u64, without: Option<&str>, store: &Program, site: &Site) -> Wanted {
        let (host, port) = (store.address.ip().to_string(), store.address.port().to_string());
        let folder = site.folder("lua");
        // A gateway that rejects without Redis waits for it as long as Quorate waits for its leader.
        let timeouts_ms = if without.is_some() { "2000, 2000, 2000" } else { "50, 50, 100" };
        let script = LIMIT.replace("@HOST@", &host).replace("@PORT@", &port).replace("@TIMEOUTS@", timeouts_ms);
        write(&folder, "limit.lua", &script);
        let call = match self {
            Self::Window => format!("window(client, {rate})"),
            Self::Bucket => format!("bucket(client, {rate}, {burst})"),
        };
        let without = without.map(|status| format!("if admitted == nil then return ngx.exit({status}) end\n"));
        Wanted {
            main: format!("load_module {MODULES}/ndk_http_module.so; load_module {MODULES}/ngx_http_lua_module.so;\n"),
            http: format!("lua_package_path '{}/?.lua;/usr/share/lua/5.1/?.lua;;';\n", super::text(&folder)),
            location: format!(
                "access_by_lua_block {{\n\
                 local client = ngx.var.http_x_api_key or '-'\n\
                 local admitted = require('limit').{call}\n{}\
                 if admitted == false then return ngx.exit(429) end }}",
                without.unwrap_or_default()
            ),
            ..Wanted::default()
        }
    }
}
