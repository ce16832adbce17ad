#!/bin/bash
# boot.sh FOLDER CGROUP: becomes systemd on a copy-on-write view of this host, whose changes are kept in memory.
# Run it as process 1 of new PID, mount, network, UTS and IPC namespaces. FOLDER is mounted at /mnt there.
set -eu
folder=$1 root=$1/memory/root
echo $$ >"$2/cgroup.procs"
mkdir "$folder/memory"
mount -t tmpfs tmpfs "$folder/memory"
mkdir "$folder"/memory/{upper,work,root}
mount -t overlay overlay -o "lowerdir=/,upperdir=$folder/memory/upper,workdir=$folder/memory/work" "$root"
cd "$root"
mount --bind -o ro "$folder" mnt
mount -t proc proc proc
# Read-only, so that systemd cannot change the kernel's settings when it starts.
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t tmpfs -o mode=1777 tmpfs tmp
for each in run dev; do mount -t tmpfs -o mode=755 tmpfs $each; done
mkdir dev/net
for each in null zero full random urandom tty net/tun; do
	cp -a /dev/$each dev/$each
	chmod 666 dev/$each
done
ip link set lo up

# None of the host's units is in the search path, so only those that the test installs can start.
rm -rf etc/systemd/system
mkdir etc/systemd/system
for each in sysinit basic multi-user; do printf '[Unit]\nDefaultDependencies=no\n' >etc/systemd/system/$each.target; done

mkdir .host
pivot_root . .host
umount -l /.host
exec unshare --cgroup sh -c '
	mount -t cgroup2 cgroup2 /sys/fs/cgroup &&
	exec env -i container=other SYSTEMD_UNIT_PATH=/etc/systemd/system /lib/systemd/systemd --unit=multi-user.target'
