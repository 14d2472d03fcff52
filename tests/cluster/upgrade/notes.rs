//! `quorate check --upgrade` on resources that rely on every changed default. They are those of the release step
//! `upgrade-notes`, whose `case.py` describes their files.

use machine::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN};
use std::{collections::BTreeSet, fs, path::Path};
use tests::{Cluster, cluster::quorate, json::list};

/// A finding's kind, note and field: `warning [baggage] routes.menu.cache`.
type Lines = BTreeSet<String>;

/// The resources of one upgrade note.
struct NoteResources {
    name: String,
    before: String,
    after: String,
}

#[test]
fn every_changed_default_gets_its_own_findings_until_its_step_is_taken() {
    let cases = cases();
    let folder = tempfile::tempdir().unwrap();
    let mut expected = Lines::new();
    for case in &cases {
        case.save(folder.path(), &case.before);
        expected.extend(stated(&case.before));
    }
    assert_eq!(check(&[folder.path()]), (1, expected.clone()));

    for case in cases.iter().filter(|case| stated(&case.before) != stated(&case.after)) {
        case.save(folder.path(), &case.after);
        expected = &(&expected - &stated(&case.before)) | &stated(&case.after);
        assert_eq!(check(&[folder.path()]).1, expected, "after the step of {}", case.name);
    }
    cases.iter().for_each(|case| case.save(folder.path(), &case.after));
    assert!(expected.iter().all(|line| line.starts_with("traffic ")), "{expected:?}");
    assert_eq!(check(&[folder.path()]), (0, expected));
}

#[test]
fn every_step_can_be_taken_before_finalizing_and_both_exports_show_it() {
    let cases = cases();
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_at_level(1, FEATURE_LEVEL_MIN, |_| {});
    let ctl = cluster.ctl();
    let secret = "a shared secret of more than thirty-two bytes";
    ctl.run_with_input(["-o", "json", "secrets", "set", "signing"], secret).done();
    let apply_folder = || ctl.run(["apply", "--yes", "-f", folder.path().to_str().unwrap()]);
    let assert_exports = |code: i32, expected: &Lines| {
        for (name, export) in [("export.yaml", ctl.run(["export"])), ("export.json", ctl.run_json(["export"]))] {
            let saved = tempfile::tempdir().unwrap();
            fs::write(saved.path().join(name), export.stdout).unwrap();
            assert_eq!(check(&[saved.path()]), (code, expected.clone()), "{name}");
        }
    };
    let pending = || {
        let status = ctl.json(["cluster", "status"]);
        let lines = list(&status, "pending_changes").iter().map(|line| line.as_str().unwrap());
        Vec::from_iter(lines.map(|line| line.split_once(": ").unwrap().0.to_owned()))
    };

    // This release stores no resource with an error, so those cases begin after their steps.
    let mut expected = Lines::new();
    for case in &cases {
        let text = if case.before.contains("# error ") { &case.after } else { &case.before };
        case.save(folder.path(), text);
        expected.extend(stated(text));
    }
    let applied = apply_folder();
    assert_eq!(applied.code, 0, "{applied}");
    assert!(applied.stderr.contains("the previous release cannot read the opt-outs"), "allowed_roles: {applied}");
    assert_exports(1, &expected);
    let timeout = "routes.k8s_request-timeout.response_timeout";
    assert_eq!(pending(), ["consumers.organisation-terms.plan", "suspensions.suspension-caps.suspended_max", timeout]);

    // Other new fields wait for the level.
    let early = "upstreams: { new: { targets: ['http://127.0.0.1:1'], total_timeout: 1s } }";
    assert_eq!(ctl.run_file("apply", early, &[]).refused(1)["type"], "feature_level");

    cases.iter().for_each(|case| case.save(folder.path(), &case.after));
    let applied = apply_folder();
    assert_eq!(applied.code, 0, "{applied}");
    let open = Lines::from_iter(cases.iter().flat_map(|case| stated(&case.after)));
    assert_exports(0, &open);
    assert_eq!(pending(), [timeout]);
    assert_eq!(ctl.json(["cluster", "finalize-upgrade", "--yes"])["feature_level"], FEATURE_LEVEL_MAX);
}

#[test]
fn the_settings_of_a_node_name_its_binary_secrets() {
    let folder = tempfile::tempdir().unwrap();
    let [settings, secrets, data] = ["node.toml", "secrets", "data"].map(|name| folder.path().join(name));
    let key = secrets.join("issuers/signing");
    fs::write(&settings, format!("name = 'a'\ndata_dir = {data:?}\n[gateway]\nsecret_files = {secrets:?}")).unwrap();
    let resources = folder.path().join("api.yaml");
    fs::write(&resources, "consumers: { acme: {} }").unwrap();
    assert_eq!(check(&[&settings]), (0, Lines::new()));

    fs::create_dir_all(key.parent().unwrap()).unwrap();
    fs::write(secrets.join("token"), "s3cr3t\n").unwrap();
    fs::write(&key, b"s\xe9same").unwrap();
    let ran = quorate(&["check", "--upgrade", settings.to_str().unwrap(), resources.to_str().unwrap()]);
    let warnings = Vec::from_iter(ran.stdout.lines().filter(|line| line.starts_with("warning: ")));
    let step = "a secret must be text: save it as UTF-8, or write a binary key in Base64";
    assert_eq!(warnings, [format!("warning: {}: {step} [text-secrets]", key.display())]);
    assert_eq!(ran.code, 1, "{ran}");

    fs::write(&key, "c+lzYW1l").unwrap();
    assert_eq!(check(&[&settings, &resources]), (0, Lines::new()));
}

#[test]
fn the_empty_file_of_a_failed_export_is_not_called_safe() {
    let export = tempfile::NamedTempFile::new().unwrap();
    let ran = quorate(&["check", "--upgrade", export.path().to_str().unwrap()]);
    assert_eq!(ran.code, 1, "{ran}");
    assert!(ran.stderr.contains("is empty: export the resources again"), "{ran}");
}

#[test]
fn a_plain_check_points_to_the_option_if_a_file_needs_a_step() {
    let cases = cases();
    let folder = tempfile::tempdir().unwrap();
    let case = cases.iter().find(|case| case.name == "baggage").unwrap();
    for (text, is_hinted) in [(&case.before, true), (&case.after, false)] {
        case.save(folder.path(), text);
        let ran = quorate(&["check", folder.path().to_str().unwrap()]);
        assert_eq!((ran.code, ran.stderr.contains("quorate check --upgrade")), (0, is_hinted), "{ran}");
    }
}

impl NoteResources {
    fn save(&self, folder: &Path, text: &str) {
        fs::write(folder.join(format!("{}.yaml", self.name)), text).unwrap();
    }
}

/// Each case has a server of its own, which gets no request.
fn cases() -> Vec<NoteResources> {
    let entries = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("upgrade_notes/resources")).unwrap();
    let files = BTreeSet::from_iter(entries.map(|entry| entry.unwrap().path()));
    let cases = files.iter().enumerate().map(|(index, file)| {
        let name = file.file_stem().unwrap().display().to_string();
        let text = fs::read_to_string(file)
            .unwrap()
            .replace("$here", "hosts: [$host], upstream: $name")
            .replace("$host", "$name.test")
            .replace("$name", &name)
            .replace("$server", &format!("http://127.0.0.{}:1", index + 1))
            .replace("$signed", r#"audiences: [api], shared_secret: "secret:signing""#);
        let side = |mark: char| {
            Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix([' ', mark]))).join("\n") + "\n"
        };
        NoteResources { name, before: side('-'), after: side('+') }
    });
    cases.collect()
}

/// The findings that a case's comments state.
fn stated(text: &str) -> Lines {
    text.lines().filter_map(|line| line.strip_prefix("# ")).map(str::to_owned).collect()
}

/// The exit code and the findings of `quorate check --upgrade`.
fn check(paths: &[&Path]) -> (i32, Lines) {
    let paths = paths.iter().map(|path| path.to_str().unwrap());
    let ran = quorate(&Vec::from_iter(["check", "--upgrade"].into_iter().chain(paths)));
    assert!(ran.stdout.contains("can decide these notes"), "{ran}");
    let mut found = Lines::new();
    let mut open_note = "";
    for line in ran.stdout.lines() {
        let last_word = line.rsplit(' ').next().unwrap();
        if let [kind @ ("error" | "warning"), _, field, ..] = Vec::from_iter(line.split(": "))[..] {
            found.insert(format!("{kind} {last_word} {field}"));
        } else if line.starts_with("- ") {
            open_note = last_word;
        } else if line.starts_with("    ") {
            found.insert(format!("traffic {open_note} {last_word}"));
        }
    }
    (ran.code, found)
}
