apiVersion: v2
name: quorate
description: API gateway whose nodes agree
type: application
# Those of Cargo.toml. deploy/helm/build.sh replaces both with the version of a build.
version: 0.16.0
appVersion: 0.16.0
kubeVersion: ">=1.29.0-0"
