argument_specs:
  main:
    short_description: A node of a Quorate cluster, on a machine with systemd
    description:
      - Installs the package, writes the settings, creates or joins a cluster, and starts the node.
      - Changing the settings or the package restarts the node, so the play needs C(serial) 1.
    options:
      quorate_package:
        description: The Debian package on the machine that runs Ansible. Without it the package must be installed already.
        type: path
      quorate_allow_downgrade:
        description: Whether I(quorate_package) may be older than the installed package.
        type: bool
      quorate_settings:
        description: The text of C(/etc/quorate/node.toml).
        type: str
      quorate_encryption_keys:
        description:
          - The keys that encrypt data directories and backups, each as C(openssl rand -base64 32) prints it.
          - A node is encrypted from its creation, or never. Changing the list restarts no node.
        type: list
        no_log: true
      quorate_admin_host:
        description: The host that creates the cluster and holds I(quorate_context). Defaults to the play's first host.
        type: str
      quorate_context:
        description: The context file of an admin, on I(quorate_admin_host).
        type: path
