# A machine that has lost its disk looks like a new one. If it is the one that began the cluster, it must not begin another.
- name: Look for other members
  ansible.builtin.stat: { path: /var/lib/quorate/node.json }
  delegate_to: "{{ item }}"
  loop: "{{ ansible_play_hosts_all | difference([inventory_hostname]) }}"
  register: others
  when: inventory_hostname == quorate_admin_host

- name: Begin no second cluster
  ansible.builtin.assert:
    that: others.results | selectattr('stat.exists') | length == 0
    fail_msg: >-
      {{ inventory_hostname }} is empty, and other hosts belong to a cluster. To have it join them, make a context on one that votes (`quorate operators
      create`), and name that host in `quorate_admin_host`.
    quiet: true
  when: inventory_hostname == quorate_admin_host

- name: Begin the cluster
  # Only root may write a context outside the data directory. It gives the node's files to the directory's owner.
  ansible.builtin.command: >-
    {{ '' if quorate_is_encrypted else 'runuser -u quorate --' }} quorate init --config /etc/quorate/node.toml
    {{ '--context-dir ' ~ quorate_context | dirname | quote if quorate_is_encrypted else '' }}
  when: inventory_hostname == quorate_admin_host
  # It prints a join token.
  no_log: true

- name: Have a join token made
  ansible.builtin.command: "quoratectl --context {{ quorate_context }} --output json cluster join-token"
  delegate_to: "{{ quorate_admin_host }}"
  register: token
  when: inventory_hostname != quorate_admin_host
  no_log: true

- name: Ask where the members are
  ansible.builtin.command: "quoratectl --context {{ quorate_context }} --output json cluster status"
  delegate_to: "{{ quorate_admin_host }}"
  register: members
  when: inventory_hostname != quorate_admin_host

- name: Join the cluster
  ansible.builtin.command: runuser -u quorate -- quorate join --config /etc/quorate/node.toml
  environment:
    QUORATE_JOIN_PEER: "{{ (members.stdout | from_json).nodes | map(attribute='address') | join(',') }}"
    QUORATE_JOIN_TOKEN: "{{ (token.stdout | from_json).token }}"
  when: inventory_hostname != quorate_admin_host
  no_log: true
