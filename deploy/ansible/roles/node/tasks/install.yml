- name: Compare the package with the installed one
  ansible.builtin.shell: |
    dpkg-deb --field /var/cache/quorate.deb Version
    dpkg-query --show --showformat '${db:Status-Status} ${Version}' quorate; echo
    if systemctl is-active --quiet quorate; then cat /var/lib/quorate/node.json; fi
  register: found
  changed_when: false
  check_mode: false

- name: Replace the installed package
  vars:
    wanted: "{{ found.stdout_lines[0] }}"
    installed: "{{ found.stdout_lines[1] | default('') }}"
    running_node: "{{ found.stdout_lines[2:] | join }}"
  when: installed != 'installed ' ~ wanted
  block:
    # An earlier run may have stopped at a node that is still down. A second restart could then lose the majority.
    - name: Wait until the other nodes are reachable
      ansible.builtin.command: "quoratectl --context {{ quorate_context }} --output json cluster status"
      delegate_to: "{{ quorate_admin_host }}"
      register: before
      until: >-
        before.rc == 0 and
        (before.stdout | from_json).nodes | rejectattr('reachable') | rejectattr('id', 'eq', (running_node | from_json).node) | length == 0
      retries: 60
      delay: 1
      changed_when: false
      check_mode: false
      when: running_node != ''

    # The package restarts a running node, and the installation waits until it serves again.
    - name: Install the package
      ansible.builtin.apt:
        deb: /var/cache/quorate.deb
        allow_downgrade: "{{ quorate_allow_downgrade }}"

    # The apt module skips a package of the same version, even if it was only unpacked and the old program still runs.
    - name: Finish an interrupted installation
      ansible.builtin.command: dpkg --force-confdef --force-confold --install /var/cache/quorate.deb
      when: installed.endswith(' ' ~ wanted)
