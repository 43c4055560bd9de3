# Brings the hosts of a Hearth cluster in line with the directory above this one. `nsctl cluster apply` writes this file anew,
# and runs it. It also works from your own Ansible, with --inventory inventory.yml; end with `nsctl cluster verify` then.
#
# nsctl on this machine makes the plan, and tells whether a node may stop and whether it is back. The variables are:
#   hearth_program              the full path of a hearthd or a Debian package, for each host that has another
#   hearth_may_remove           the peer addresses of the members that may be removed, such as ["gamma:9092"]
#   hearth_yes                  true for --yes
#   hearth_rejoin               true for --rejoin
#   hearth_renew_certificates   true for --renew-certificates
#   hearth_timeout              the seconds that a node has to return
#
# Before its first change, a run writes its line into /etc/hearth/.applied on each host, unless that file has changed since the
# inspection. Later steps fail if the line is gone. /run/hearth-apply keeps other runs away until the time of that file, which
# each step moves on at the host that it works on. /etc/hearth/.applied-files has the digests of the files that the runs know.

- name: Check all hosts, and make the plan
  hosts: hearth_nodes
  gather_facts: false
  strategy: ansible.builtin.linear
  vars: &variables
    # An inventory's variable would override the keyword, and all steps need root.
    ansible_become: "{{ 'uid=0;' not in hearth_login.stdout | default('') }}"
    hearth_root: "{{ hearth_dir | default(playbook_dir | dirname) }}"
    hearth_seconds: "{{ hearth_timeout | default(60) }}"
    hearth_step: ["{{ hearth_nsctl }}", cluster, playbook-step, "{{ hearth_root }}", --output, json]
    hearth_wait: ["{{ hearth_nsctl }}", cluster, wait, "{{ hearth_root }}", "{{ inventory_hostname }}", "--timeout={{ hearth_seconds }}"]
    hearth_offer: "{{ hearth_program | default('', true) or hearth_own_program }}"
    hearth_change: "{{ hearth_plan.changes[inventory_hostname] }}"
    hearth_inspection: "{{ hearth_first_try if hearth_second_try is skipped else hearth_second_try }}"
    hearth_facts: "{{ hearth_inspection.stdout | from_json }}"
    # The Python with which Ansible works there, unless that is Python 2.
    hearth_python: [sh, -c, 'it=$(readlink /proc/$PPID/exe); case $it in *python2*) it=python3; esac; exec "$it" -I - "$@"', sh]
    # Shell commands for the lock. The first moves its end, and the second fails if another run has taken it. Each task that
    # changes a host begins with the third, which does both, or uses the second to validate a copy.
    hearth_extend_lock: touch -d '{{ [hearth_seconds | int, 540] | min + 60 }} seconds' /run/hearth-apply
    hearth_check_lock: grep -qxF {{ hearth_plan.run | quote }} /etc/hearth/.applied
    hearth_renew_lock: |
      set -e; trap '' HUP; cd /etc/hearth
      {{ hearth_check_lock }} || { echo "Error: another run of apply has taken over, so this one stops" >&2; exit 1; }
      {{ hearth_extend_lock }}
  tasks:
    # nsctl judges each result, also the failures.
    - name: Look at the host
      check_mode: false
      ignore_errors: true # noqa: ignore-errors
      ignore_unreachable: true
      block:
        # One voter at a time, because ssh may ask about its key. Many learners may be off, and each would add a timeout.
        - name: Log in
          ansible.builtin.raw: sh -c 'echo "uid=$(id -u);pid=$$;"'
          vars:
            ansible_become: false
          throttle: "{{ 1 if (hearth_questions | string | from_json).get('endpoint') else 0 }}"
          changed_when: false
          register: hearth_login

        - name: Inspect the host
          ansible.builtin.command: &inspect
            argv: "{{ hearth_python + ['inspect', hearth_questions | string] }}"
            stdin: "{{ lookup('ansible.builtin.file', 'apply/host_facts.py') }}"
          when: hearth_login.rc | default(1) == 0
          changed_when: false
          register: hearth_first_try

        # sudo may need a terminal. A wrong password is not repeated, because that can lock the account.
        - name: Do without pipelining
          ansible.builtin.set_fact:
            ansible_pipelining: false
          when: hearth_first_try is failed and 'Incorrect' not in hearth_first_try.msg | default('')
          register: hearth_fallback

        - name: Inspect the host again
          ansible.builtin.command: *inspect
          when: hearth_fallback is not skipped
          changed_when: false
          register: hearth_second_try

        - name: Send the program for a trial
          ansible.builtin.copy:
            src: "{{ hearth_offer }}"
            dest: /var/cache/hearth-trial{{ hearth_login.stdout | regex_search('(?<=;pid=)[0-9]+') }}.deb
            mode: "0700"
          when:
            - hearth_inspection.rc | default(1) == 0 and 'has_left' not in hearth_questions | string
            - hearth_offer | default('', true) != ''
            - hearth_program | default('', true) != '' or hearth_facts.installed is none
          changed_when: false
          diff: false
          register: hearth_upload

        - name: Try the program, and delete it
          ansible.builtin.command:
            argv: "{{ hearth_python + ['try', hearth_upload.dest] }}"
            stdin: "{{ lookup('ansible.builtin.file', 'apply/host_facts.py') }}"
          when: hearth_upload.dest is defined
          changed_when: false
          register: hearth_trial

        - name: Connect to the node's port from this machine
          hearth_local:
            argv: ["{{ ansible_playbook_python }}", "{{ playbook_dir }}/apply/host_facts.py", probe, "{{ hearth_questions | string }}"]
          when: hearth_inspection.rc | default(1) == 0
          register: hearth_probe

    - name: Collect the results
      ansible.builtin.set_fact:
        hearth_visit:
          login: "{{ hearth_login }}"
          inspection: "{{ hearth_inspection }}"
          trial: "{{ hearth_upload if hearth_trial is skipped else hearth_trial }}"
          probe: "{{ hearth_probe.stdout | default('') }}"

    - name: Make the plan
      run_once: true # noqa: run-once[task]
      no_log: false
      block:
        - name: Check the hosts, and update the directories
          hearth_local:
            argv: "{{ hearth_step }}"
            input:
              plan:
                visits: "{{ dict(ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, 'hearth_visit'))) }}"
                is_dry: "{{ ansible_check_mode }}"
                has_program: "{{ hearth_program | default('', true) != '' }}"
                agreed: "{{ hearth_agreed | default([]) + hearth_may_remove | default([]) }}"
                "yes": "{{ hearth_yes | default(false) | bool }}"
                report_file: "{{ hearth_report_file | default(omit) }}"
                shown_digest: "{{ hearth_shown_digest | default(omit, true) }}"
                rejoin: "{{ hearth_rejoin | default(false) | bool }}"
                renew_certificates: "{{ hearth_renew_certificates | default(false) | bool }}"
          register: hearth_planned

        - name: Keep the plan
          ansible.builtin.set_fact:
            hearth_plan: "{{ hearth_planned.stdout | from_json }}"

        - name: Show the plan
          ansible.builtin.debug:
            msg: "{{ hearth_plan.lines }}"
          when: hearth_plan.lines | length > 0

        - name: Give each host its turn
          ansible.builtin.add_host:
            name: "{{ item.1 }}"
            groups: "{{ item.0.key }}"
          loop: "{{ hearth_plan.groups | dict2items | subelements('value') }}"
          when: hearth_plan.run is defined
          changed_when: false

# Of two runs that begin together, the first host lets one go on.
- name: Lock the hosts
  hosts: hearth_locked
  gather_facts: false
  order: sorted
  serial: [1, 100%]
  strategy: ansible.builtin.linear
  any_errors_fatal: true
  vars: *variables
  tasks:
    - name: Lock the host, and record this run
      ansible.builtin.shell: |
        set -e; umask 077; mkdir -p -m 755 /etc/hearth; cd /etc/hearth
        exec 9>> .applied-files; flock 9
        if [ "$(cat .applied 2> /dev/null)" != {{ hearth_facts.last_run | default('', true) | quote }} ]; then
          echo "Error: no host was changed, because another run of apply has just begun: $(cat .applied)" >&2; exit 1
        fi
        echo {{ hearth_plan.holder | quote }} > /run/hearth-apply; chmod 644 /run/hearth-apply; {{ hearth_extend_lock }}
        echo {{ (hearth_change.digests + hearth_facts.files.values() | list + [hearth_facts.keepalived.digest]) | join(' ') | quote }} >&9
        echo {{ hearth_plan.run | quote }} > .applied.new; chmod 644 .applied.new; sync .applied.new; mv .applied.new .applied
      changed_when: true
      vars:
        hearth_hint: no node was changed. Mend that, or leave the host out with -- --limit '!HOST'

- name: Prepare keepalived, before clients notice anything
  hosts: hearth_locked
  gather_facts: false
  strategy: ansible.builtin.linear
  any_errors_fatal: true
  vars: *variables
  tasks:
    - name: Install keepalived
      when: hearth_change.lacks_keepalived
      block:
        # One dead source fails this, although another may have the package. Other package managers refresh by themselves.
        - name: Refresh the lists of packages # noqa: command-instead-of-module
          ansible.builtin.command: apt-get update
          failed_when: false
          changed_when: false

        - &renew_lock
          name: Keep the lock # noqa: command-instead-of-shell
          ansible.builtin.shell: "{{ hearth_renew_lock }}"
          changed_when: false

        - name: Install keepalived
          ansible.builtin.package:
            name: keepalived
            state: present
          vars:
            hearth_says: "{host}: installed keepalived"
            hearth_hint: no node was changed. Install keepalived there yourself, and run the command again

        # A later run would take it for somebody's own.
        - name: Move the package's example aside
          ansible.builtin.command:
            cmd: mv /etc/keepalived/keepalived.conf /etc/keepalived/keepalived.conf.example
            removes: /etc/keepalived/keepalived.conf
          when: hearth_facts.keepalived.digest is none

    - name: Test keepalived.conf
      ansible.builtin.shell:
        cmd: |
          {{ hearth_renew_lock }}
          cat > /run/hearth-keepalived.conf; trap 'rm /run/hearth-keepalived.conf' EXIT
          /usr/sbin/keepalived --config-test --use-file /run/hearth-keepalived.conf
        stdin: "{{ lookup('ansible.builtin.file', hearth_root ~ '/' ~ inventory_hostname ~ '/keepalived.conf') }}"
      when: hearth_change.tests_keepalived
      changed_when: false
      vars:
        hearth_hint: no node was changed. The file needs keepalived 2.2.3 or later

- name: Copy the files that need no restart, one host at a time
  hosts: hearth_copy
  gather_facts: false
  serial: 1
  vars: *variables
  tasks:
    - name: Change the host
      ansible.builtin.import_tasks: apply/change.yml

- name: Start the nodes that do not serve, all at once
  hosts: hearth_start
  gather_facts: false
  strategy: ansible.builtin.linear
  vars: *variables
  tasks:
    - name: Remove the members that have lost their data
      hearth_local:
        argv: "{{ hearth_step }}"
        input: "{{ {'members': {'remove': hearth_plan.lost, 'seconds': 0}} }}"
      when: hearth_plan.lost | length > 0
      run_once: true # noqa: run-once[task]
      changed_when: true

    - name: Change the host
      ansible.builtin.import_tasks: apply/change.yml

    - &stop
      name: Stop if a host has failed
      ansible.builtin.fail:
        msg: Another host has failed.
      vars:
        hearth_is_quiet: true
      when: ansible_play_hosts | length < ansible_play_hosts_all | length

- name: Restart the broken nodes before a removal
  hosts: hearth_repair
  gather_facts: false
  serial: 1
  vars: *variables
  tasks: &restart
    - *renew_lock

    - name: Wait until the cluster can do without the node
      hearth_local:
        argv: "{{ hearth_wait + ['--may-stop', '--behind=' ~ hearth_plan.behind | default('', true)] }}"
      no_log: false

    - name: Change the host
      ansible.builtin.import_tasks: apply/change.yml

- name: Change the members
  hosts: hearth_nodes
  gather_facts: false
  strategy: ansible.builtin.linear
  vars: *variables
  tasks:
    - name: Keep the lock before a removal # noqa: command-instead-of-shell
      ansible.builtin.shell: "{{ hearth_renew_lock }}"
      when: hearth_plan.left | length > 0 and inventory_hostname in groups.hearth_locked | default([])
      any_errors_fatal: true
      changed_when: false

    - name: Remove the members that have left, and wait for the votes of new ones
      hearth_local:
        argv: "{{ hearth_step }}"
        input: "{{ {'members': {'remove': hearth_plan.left, 'seconds': hearth_seconds | int}} }}"
      when: hearth_plan.run is defined and (hearth_plan.left + hearth_plan.groups.hearth_start) | length > 0
      run_once: true # noqa: run-once[task]
      changed_when: hearth_plan.left | length > 0
      vars:
        hearth_says: "cluster: the members are as planned"

- name: End the nodes that have left
  hosts: hearth_retire
  gather_facts: false
  vars: *variables
  tasks:
    - name: Stop and disable the service
      ansible.builtin.systemd:
        name: hearthd
        state: stopped
        enabled: false
      ignore_errors: true # noqa: ignore-errors
      ignore_unreachable: true
      vars:
        hearth_says: "{host}: stopped and disabled hearthd"

- name: Let keepalived move the floating address
  hosts: hearth_floating
  gather_facts: false
  strategy: ansible.builtin.linear
  vars: *variables
  tasks:
    - *renew_lock

    - name: Copy keepalived.conf
      ansible.builtin.copy:
        src: "{{ hearth_root }}/{{ inventory_hostname }}/keepalived.conf"
        dest: /etc/keepalived/keepalived.conf
        mode: "0644"
        owner: root
        backup: true
        validate: "{{ hearth_check_lock }} %s"

    - name: Start keepalived, or let it read the file
      ansible.builtin.systemd:
        name: keepalived
        state: reloaded
        enabled: true
      vars:
        hearth_says: "{host}: keepalived has its file, and runs"

    - *stop

- name: Restart one node at a time
  hosts: hearth_restart
  gather_facts: false
  serial: 1
  vars: *variables
  tasks: *restart

- name: Stop keepalived where the floating address no longer belongs
  hosts: hearth_no_longer_floating
  gather_facts: false
  vars: *variables
  tasks:
    - name: Stop and disable keepalived
      ansible.builtin.systemd:
        name: keepalived
        state: stopped
        enabled: false
      vars:
        hearth_says: "{host}: stopped and disabled keepalived"

- name: Unlock the hosts
  hosts: hearth_locked
  gather_facts: false
  vars: *variables
  tasks:
    - name: Record the files, and unlock the host
      ansible.builtin.shell: |
        {{ hearth_renew_lock }}
        echo {{ hearth_change.digests | join(' ') | quote }} > .applied-files; rm /run/hearth-apply
      ignore_unreachable: true
      changed_when: false
