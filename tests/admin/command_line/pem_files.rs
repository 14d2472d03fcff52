//! `{ file: ca.pem }` through the real programs. `node/resources` tests each field.

use tests::{Cluster, cluster::quorate};

#[test]
fn the_command_reads_a_pem_file_and_the_cluster_stores_its_text() {
    let (cluster, folder) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let (ctl, file) = (cluster.ctl(), folder.path().join("shop.yaml"));
    std::fs::write(&file, "upstreams: { shop: { targets: ['https://127.0.0.1:1'], ca: { file: ca.pem } } }").unwrap();
    let file = file.to_str().unwrap();
    for missing in [quorate(&["check", file]), ctl.run(["apply", "-f", file])] {
        assert!(missing.code != 0 && missing.stderr.contains("ca.pem cannot be read"), "{missing}");
    }
    let pem = rcgen::generate_simple_self_signed(["shop.test".to_owned()]).unwrap().cert.pem();
    std::fs::write(folder.path().join("ca.pem"), &pem).unwrap();
    assert_eq!(quorate(&["check", file]).code, 0);
    ctl.json(["apply", "-f", file]);
    assert_eq!(ctl.json(["upstreams", "show", "shop"])["spec"]["ca"], pem);
}
