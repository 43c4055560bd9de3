# Changes one host, waits until its node is back in the cluster, and otherwise puts its earlier files back.
#
# Those are in /etc/hearth/.before-apply from before the first change until the node is back. So after an interruption, the
# next run knows that this host is not done, and still has the files with which it worked.
# A new node has no earlier files, and is stopped instead. It has /etc/hearth/.unchecked until it has passed its check once.
#
# `HostChange` in nsctl's setup/execute/contract.rs describes the keys of hearth_change.

- name: Keep the earlier files
  ansible.builtin.shell: |
    {{ hearth_renew_lock }}
    {% if hearth_change.new_addr %}
    touch .unchecked
    {% elif hearth_change.may_go_back %}
    {{ 'rm -rf .before-apply' if hearth_change.drops_backup else '[ ! -d .before-apply ] || exit 0' }}
    rm -rf .before-apply.new; mkdir -m 700 .before-apply.new
    find . -mindepth 1 -maxdepth 1 ! -type d ! -name '.applied*' -exec cp -a -t .before-apply.new {} +
    {{ 'cp /usr/lib/systemd/system/hearthd.service .before-apply.new/.unit' if hearth_facts.has_earlier_unit else '' }}
    mv -T .before-apply.new .before-apply
    {% endif %}
  changed_when: hearth_change.may_go_back

- name: Change the host
  block:
    - name: Create the user of the service
      ansible.builtin.user:
        name: hearth
        system: true
        home: /var/lib/hearth
        create_home: false
        shell: /usr/sbin/nologin
      when: not hearth_facts.has_user

    - name: Copy the files
      ansible.builtin.copy:
        src: "{{ hearth_root }}/{{ inventory_hostname }}/{{ item }}"
        dest: /etc/hearth/{{ item }}
        mode: "0600"
        owner: hearth
        backup: "{{ hearth_plan.keeps_replaced or hearth_facts.last_run is none }}"
        validate: "{{ hearth_check_lock }} %s"
      loop: "{{ hearth_change.files }}"
      # They hold keys.
      diff: false
      vars:
        hearth_says: "{host}: copied the files"

    - name: Install the program
      ansible.builtin.copy:
        src: "{{ hearth_offer }}"
        dest: "{{ hearth_facts.program }}"
        mode: "0755"
        owner: root
      when: hearth_change.installs == 'file'
      diff: false
      vars:
        hearth_says: "{host}: installed hearthd"

    - name: Install the unit
      ansible.builtin.copy:
        src: apply/hearthd.service
        dest: /usr/lib/systemd/system/
        mode: "0644"
        owner: root
      when:
        - hearth_change.installs != 'package'
        - not hearth_facts.service.is_loaded or hearth_facts.has_earlier_unit and hearth_change.restarts

    - name: Send the package
      ansible.builtin.copy:
        src: "{{ hearth_offer }}"
        dest: /var/cache/hearth-apply.deb
        mode: "0644"
      when: hearth_change.installs == 'package'
      diff: false

    # Ansible's module takes a package with the installed version for installed, also if it is another build.
    - name: Install the package # noqa: command-instead-of-module
      ansible.builtin.shell: |
        apt-get install --quiet --yes --reinstall --allow-downgrades --no-install-recommends --no-remove \
          -o DPkg::Lock::Timeout=120 /var/cache/hearth-apply.deb < /dev/null && rm /var/cache/hearth-apply.deb
      environment:
        DEBIAN_FRONTEND: noninteractive
      when: hearth_change.installs == 'package'
      changed_when: true
      vars:
        hearth_says: "{host}: installed the package"

    - name: Enable the service
      ansible.builtin.systemd:
        name: hearthd
        enabled: true
        daemon_reload: "{{ not hearth_facts.service.is_loaded }}"
      when: not hearth_facts.service.is_enabled
      vars:
        hearth_says: "{host}: enabled the service"

    # In one task, so that no interruption leaves the node stopped. The old process must be gone before the gate looks, and
    # the new one may never become ready. The package has restarted the node already, unless a policy forbids that.
    - name: Start the node # noqa: command-instead-of-module
      ansible.builtin.shell: |
        {{ hearth_renew_lock }}
        pid=$(systemctl show --value -p MainPID hearthd)
        {% if hearth_change.installs == 'package' %}[ "$pid" = 0 ] || [ "$pid" = {{ hearth_facts.service.pid | int }} ] || exit 0{% endif %}

        [ "$(systemctl show --value -p NeedDaemonReload hearthd)" = no ] || systemctl daemon-reload
        systemctl stop hearthd && systemctl start --no-block hearthd
      when: hearth_change.restarts
      changed_when: true
      vars:
        hearth_says: "{host}: started the node"

    - name: Wait until the node is back in the cluster
      hearth_local:
        argv: "{{ hearth_wait + ['--changed'] + hearth_change.gate }}"
      when: hearth_change.gate is not none
      no_log: false
      vars:
        hearth_says: "{host}: serves in the cluster, with its files"

  rescue:
    - name: Keep the lock # noqa: command-instead-of-shell
      ansible.builtin.shell: "{{ hearth_renew_lock }}"
      changed_when: false

    - name: Read the node's log
      ansible.builtin.command: journalctl --unit hearthd --lines 20 --output cat --no-pager
      changed_when: false
      failed_when: false
      register: hearth_log

    - name: Show the node's log
      ansible.builtin.debug:
        msg: "{{ [inventory_hostname ~ ': the end of its log is:'] + hearth_log.stdout_lines | default([]) | map('regex_replace', '^', '  ') | list }}"
      no_log: false

    - name: Withdraw the new node
      when: hearth_change.new_addr is not none
      no_log: false
      block:
        - name: Let the cluster do without the new node
          hearth_local:
            argv: "{{ hearth_step }}"
            input: "{{ {'withdraw': {'peer_addr': hearth_change.new_addr, 'failed_addrs': hearth_failed}} }}"
          vars:
            hearth_failed: >-
              {{ ansible_play_batch | map('extract', hostvars) | selectattr('hearth_log', 'defined') | map(attribute='inventory_hostname')
                 | map('extract', hearth_plan.changes, 'new_addr') | select | list }}
          throttle: 1
          register: hearth_withdrawal

        - name: Stop and disable the new node # noqa: command-instead-of-module
          ansible.builtin.shell: "! systemctl cat hearthd > /dev/null 2>&1 || systemctl disable --now hearthd"
          when: (hearth_withdrawal.stdout | from_json).stops
          changed_when: true
          register: hearth_stopping

        - name: Say what the new node is
          ansible.builtin.debug:
            msg:
              - >-
                {{ inventory_hostname }}: the new node {{ 'STILL RUNS' if hearth_stopping is skipped else 'is stopped and disabled' }}.
                It {{ (hearth_withdrawal.stdout | from_json).text }}.

    # The program stays: it may have written what the earlier one cannot read.
    - name: Put the earlier files back
      ansible.builtin.shell:
        cmd: |
          {{ hearth_renew_lock }}
          [ -e .before-apply/hearthd.toml ] || { echo "/etc/hearth/.before-apply is gone, so all files stay" >&2; exit 1; }
          for file in {{ hearth_change.files | map('quote') | join(' ') }}; do
            [ -e ".before-apply/$file" ] || rm -f "./$file"
          done
          find .before-apply -mindepth 1 -maxdepth 1 ! -name '.applied*' -exec mv -t . {} +
          rm -r .before-apply
          [ ! -e .unit ] || { cp .unit /usr/lib/systemd/system/hearthd.service; rm .unit; systemctl daemon-reload; }
          {% if hearth_change.restarts %}
          # With an earlier unit, the failed node may have used up the starts that systemd allows.
          systemctl stop hearthd; systemctl reset-failed hearthd || true; systemctl start --no-block hearthd
          {% elif hearth_change.files %}
          # Without this, the node reads them only some seconds later.
          systemctl reload hearthd || true
          {% endif %}
      when: hearth_change.may_go_back
      changed_when: true
      vars:
        hearth_says: "{host}: put its earlier files back"

    - name: Wait until the node is back with its earlier files
      hearth_local:
        argv: "{{ hearth_wait + hearth_change.gate }}"
      when: hearth_change.may_go_back and hearth_change.gate is not none
      vars:
        hearth_says: "{host}: serves in the cluster again"

    - name: Stop
      ansible.builtin.fail:
        msg: >-
          Stopped at {{ inventory_hostname }}. Correct the change or the host, and run the command again.
          {{ 'Its service was left on, so it may serve clients.'
             if hearth_change.restarts and not (hearth_change.new_addr or hearth_change.may_go_back) else '' }}
          {{ 'No earlier program is put back; to go back to one, name it with --program.' if hearth_change.installs and hearth_facts.installed else '' }}
      no_log: false

# Not before the node is back, because the file's checks follow the node's ports.
- name: Copy keepalived.conf
  ansible.builtin.copy:
    src: "{{ hearth_root }}/{{ inventory_hostname }}/keepalived.conf"
    dest: /etc/keepalived/keepalived.conf
    mode: "0644"
    owner: root
    backup: true
    validate: "{{ hearth_check_lock }} %s"
  when: hearth_change.reloads_keepalived

- name: Let keepalived read the file
  ansible.builtin.systemd:
    name: keepalived
    state: reloaded
  when: hearth_change.reloads_keepalived
  vars:
    hearth_says: "{host}: keepalived has its file, and runs"

- name: Delete the earlier files
  ansible.builtin.shell: |
    {{ hearth_renew_lock }}
    rm -rf .before-apply .unchecked
  changed_when: hearth_change.may_go_back
