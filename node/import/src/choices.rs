//! What the operator tells an import because the configuration does not say it.

/// Decisions that a configuration leaves open. The default decides nothing, so the affected routes stay closed.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ImportChoices {
    /// OpenAPI: treat bearer, OAuth 2.0 and OpenID Connect credentials as tokens of this issuer.
    #[arg(long, value_name = "URL", requires = "audience", value_parser = issuer_url)]
    pub issuer: Option<String>,
    /// OpenAPI: audience that the issuer's tokens must have. Can be repeated.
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
    /// Kong, APISIX: new folder for JWT secrets and passwords, with scripts that store them in the cluster. Only its
    /// owner can read it.
    #[arg(long, value_name = "FOLDER")]
    pub secrets: Option<std::path::PathBuf>,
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
