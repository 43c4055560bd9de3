# Changes one host, waits until its node is back in the cluster, and otherwise puts its earlier files back.
#
# Those are in /etc/hearth/.before-apply from before the first change until the node is back. So after an interruption, the
# next run knows that this host is not done, and still has the files with which it worked.

- name: Keep the earlier files
  ansible.builtin.shell:
    cmd: |
      set -e
      rm -rf .before-apply.new && mkdir -m 700 .before-apply.new
      find . -mindepth 1 -maxdepth 1 ! -type d -exec cp -a -t .before-apply.new {} +
      mv -T .before-apply.new .before-apply
    chdir: /etc/hearth
    creates: .before-apply
  when: hearth_change.may_go_back

- name: Change the host
  block:
    - name: Create the user of the service
      ansible.builtin.user:
        name: hearth
        system: true
        home: /var/lib/hearth
        create_home: false
        shell: /usr/sbin/nologin
      when: hearth_change.lacks_user

    - name: Create /etc/hearth
      ansible.builtin.file:
        path: /etc/hearth
        state: directory
        mode: "0755"
      when: hearth_change.lacks_directory

    - name: Copy the files
      ansible.builtin.copy:
        src: "{{ hearth_place }}/{{ inventory_hostname }}/{{ item }}"
        dest: /etc/hearth/{{ item }}
        mode: "0600"
        owner: hearth
      loop: "{{ hearth_change.files }}"
      # They hold keys.
      diff: false
      vars:
        hearth_says: "{host}: copied the files"

    - name: Install the program
      ansible.builtin.copy:
        src: "{{ hearth_offer }}"
        dest: "{{ hearth_change.program }}"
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
      when: hearth_change.needs_unit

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
        daemon_reload: "{{ hearth_change.needs_unit }}"
      when: hearth_change.needs_enabling
      vars:
        hearth_says: "{host}: enabled the service"

    # In one task, so that no interruption leaves the node stopped. The old process must be gone before the gate looks, and
    # the new one may never become ready. The package has restarted the node already, unless a policy forbids that.
    - name: Start the node # noqa: command-instead-of-module
      ansible.builtin.shell: |
        pid=$(systemctl show --value -p MainPID hearthd)
        {% if hearth_change.installs == 'package' %}[ "$pid" = 0 ] || [ "$pid" = {{ hearth_change.pid | int }} ] || exit 0{% endif %}

        systemctl stop hearthd && systemctl start --no-block hearthd
      when: hearth_change.restarts
      changed_when: true
      vars:
        hearth_says: "{host}: started the node"

    - name: Wait until the node is back in the cluster
      ansible.builtin.command:
        argv: "{{ hearth_wait + ['--changed'] + hearth_change.gate }}"
      when: hearth_change.gate is not none
      delegate_to: localhost
      become: false
      changed_when: false
      vars:
        hearth_says: "{host}: serves in the cluster, with its files"

  rescue:
    - name: Read the node's log
      ansible.builtin.command: journalctl --unit hearthd --lines 20 --output cat --no-pager
      changed_when: false
      failed_when: false
      register: hearth_log

    - name: Show the node's log
      ansible.builtin.debug:
        msg: "{{ [inventory_hostname ~ ': the end of its log is:'] + hearth_log.stdout_lines | default([]) | map('regex_replace', '^', '  ') | list }}"

    # The program stays: it may have written what the earlier one cannot read.
    - name: Put the earlier files back
      ansible.builtin.shell:
        cmd: |
          set -e
          for file in {{ hearth_change.files | map('quote') | join(' ') }}; do
            [ -e ".before-apply/$file" ] || rm -f "./$file"
          done
          find .before-apply -mindepth 1 -maxdepth 1 -exec mv -t . {} +
          {% if hearth_change.restarts %}
          systemctl stop hearthd && systemctl start --no-block hearthd
          {% elif hearth_change.files %}
          # Without this, the node reads them only some seconds later.
          systemctl reload hearthd || true
          {% endif %}
          rmdir .before-apply
        chdir: /etc/hearth
      when: hearth_change.may_go_back
      changed_when: true
      vars:
        hearth_says: "{host}: put its earlier files back"

    - name: Wait until the node is back with its earlier files
      ansible.builtin.command:
        argv: "{{ hearth_wait + hearth_change.gate }}"
      when: hearth_change.may_go_back and hearth_change.gate is not none
      delegate_to: localhost
      become: false
      changed_when: false
      vars:
        hearth_says: "{host}: serves in the cluster again"

    - name: Stop
      ansible.builtin.fail:
        msg: >-
          Stopped at {{ inventory_hostname }}. Correct the change or the host, and run the command again.
          {{ 'No earlier program is put back; to go back to one, name it with --program.' if hearth_change.installs else '' }}

# Not before the node is back, because the file's checks follow the node's ports.
- name: Copy keepalived.conf
  ansible.builtin.copy:
    src: "{{ hearth_place }}/{{ inventory_hostname }}/keepalived.conf"
    dest: /etc/keepalived/keepalived.conf
    mode: "0644"
    owner: root
    backup: true
    validate: /usr/sbin/keepalived --config-test --use-file %s
  when: hearth_change.reloads_keepalived

- name: Let keepalived read the file
  ansible.builtin.systemd:
    name: keepalived
    state: reloaded
  when: hearth_change.reloads_keepalived
  vars:
    hearth_says: "{host}: keepalived has its file, and runs"

- name: Delete the earlier files
  ansible.builtin.file:
    path: /etc/hearth/.before-apply
    state: absent
  when: hearth_change.may_go_back
