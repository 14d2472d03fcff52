//! What the operator tells an import because the configuration does not say it.

use crate::{
    ChartValues,
    ImportSource::{Apisix, GatewayApi, Htpasswd, Kong, Nginx, Openapi, Traefik},
    draft::Draft,
    remark::RemarkKind,
};

/// Recorded in the draft once a plugin has used `--issuer`.
pub(crate) const ISSUER_USED: &str = "--issuer is used";

/// Decisions that a configuration leaves open. The default decides nothing, so the affected routes stay closed.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ImportChoices {
    /// OpenAPI: treat bearer, OAuth 2.0 and OpenID Connect credentials as tokens of this issuer. Kong, APISIX: the
    /// issuer for `openid-connect` plugins that name no HTTPS issuer.
    #[arg(long, value_name = "URL", requires = "audience", value_parser = issuer_url)]
    pub issuer: Option<String>,
    /// OpenAPI, Kong, APISIX: audience that the issuer's tokens must have. Can be repeated.
    #[arg(long, value_name = "NAME", requires = "issuer", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub audience: Vec<String>,
    /// OpenAPI: treat bearer credentials as API keys in `Authorization: Bearer`.
    #[arg(long, conflicts_with = "issuer")]
    pub bearer_keys: bool,
    /// OpenAPI: authentication for operations that have no `security`. [default: the route is closed]
    #[arg(long, value_name = "none|api-key")]
    pub default_auth: Option<DefaultAuth>,
    /// Kong, Traefik: accept the ACME CA's terms of service, and import ACME settings as `certificates`.
    #[arg(long)]
    pub acme_terms_agreed: bool,
    /// New folder for JWT secrets, passwords, secret headers and TLS keys, with scripts that store them in the cluster. Only its
    /// owner can read it.
    #[arg(long, value_name = "FOLDER")]
    pub secrets: Option<std::path::PathBuf>,
    /// APISIX: the value of `apisix.router.http` in config.yaml. [default: radixtree_uri_with_parameter if a path has a
    /// parameter, otherwise radixtree_host_uri]
    #[arg(long, value_name = "NAME")]
    pub router: Option<ApisixRouter>,
    /// htpasswd: role that the file's users get. [default: users]
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub role: Option<String>,
    /// Generated names are always unique, so this flag is not needed.
    #[arg(long)]
    pub unique_names: bool,
    /// Kong, APISIX, nginx, Traefik, OpenAPI: name of this configuration. It owns the resources, and is the role of the
    /// consumers. Use the same name when you import the configuration again. [default: a digest of the hosts]
    #[arg(long, value_name = "NAME")]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub site: Option<String>,
    /// Gateway API: the values of the Helm chart, which say what a Gateway may ask of its Service. [default: allow all,
    /// and name the values that the chart needs]
    #[arg(long, value_name = "FILE", value_parser = crate::command::chart_values)]
    pub values: Option<ChartValues>,
}

/// How APISIX chose a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ApisixRouter {
    /// By host, then by path. A colon in a path is literal.
    #[value(name = "radixtree_host_uri")]
    HostFirst,
    /// By path. A colon in a path is literal.
    #[value(name = "radixtree_uri")]
    PathFirst,
    /// By path. `:name` in a path is a parameter.
    #[value(name = "radixtree_uri_with_parameter")]
    WithParameters,
}

impl ImportChoices {
    /// Reports the flags that had no effect on the finished draft.
    pub(crate) fn report_unused(&self, draft: &mut Draft) {
        let Self {
            issuer,
            audience: _,
            bearer_keys,
            default_auth,
            acme_terms_agreed,
            secrets,
            router,
            role,
            unique_names,
            site,
            values,
        } = self;
        let source = draft.source;
        let mut say = |message: String| draft.remarks.push(draft.remark(RemarkKind::Changed, 0, message));
        for (flag, is_given, sources) in [
            ("--issuer", issuer.is_some(), &[Openapi, Kong, Apisix][..]),
            ("--bearer-keys", *bearer_keys, &[Openapi]),
            ("--default-auth", default_auth.is_some(), &[Openapi]),
            ("--acme-terms-agreed", *acme_terms_agreed, &[Kong, Traefik]),
            ("--secrets", secrets.is_some(), &[Kong, Apisix, Nginx, Traefik, GatewayApi]),
            ("--role", role.is_some(), &[Htpasswd]),
            ("--site", site.is_some(), &[Kong, Apisix, Nginx, Traefik, Openapi]),
            ("--router", router.is_some(), &[Apisix]),
            ("--values", values.is_some(), &[GatewayApi]),
        ] {
            if is_given && !sources.contains(&source) {
                say(format!("{flag} has no effect on an import from {source}: leave it out"));
            }
        }
        if *unique_names {
            say("--unique-names is the default: leave it out".to_owned());
        }
        if issuer.is_some() && matches!(source, Kong | Apisix) && draft.is_news(ISSUER_USED) {
            let message = "--issuer and --audience have no effect, because no openid-connect plugin names that issuer \
                           or lacks an HTTPS issuer: leave them out";
            draft.remarks.push(draft.remark(RemarkKind::Changed, 0, message));
        }
    }
}

impl Draft {
    /// Whether the old gateway preferred the more specific host, whatever the paths were.
    pub fn compares_hosts_first(&self) -> bool {
        self.source == Apisix && self.choices.router == Some(ApisixRouter::HostFirst)
    }
}

/// How callers authenticate where an OpenAPI document does not say.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum DefaultAuth {
    /// The route is open.
    None,
    /// Callers need an API key.
    ApiKey,
}

fn issuer_url(text: &str) -> Result<String, &'static str> {
    let is_valid = url::Url::parse(text).is_ok_and(|url| url.scheme() == "https");
    if is_valid { Ok(text.to_owned()) } else { Err("expected an HTTPS URL, such as https://id.example.com") }
}
