//! The subcommands of `routes`.

use clap::Subcommand;

/// `routes`.
#[derive(Debug, Subcommand)]
pub enum RoutesVerb {
    /// List routes.
    List {
        /// Add columns for the methods of authentication, and for the upstreams of a split.
        #[arg(long)]
        wide: bool,
    },
    /// Show a route in resource file format.
    Get {
        /// Name of the route.
        name: String,
    },
    /// Delete a route that nothing refers to.
    Delete {
        /// Name of the route.
        name: String,
    },
}
