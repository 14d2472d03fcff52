quorate_settings: ""
quorate_allow_downgrade: false
quorate_admin_host: "{{ ansible_play_hosts_all | first }}"
quorate_context: /var/lib/quorate/operator/context.toml
