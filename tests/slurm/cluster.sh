#!/bin/bash
# A real Slurm cluster for tests, in namespaces on one machine. Run as root; see tests/README.md.
set -euo pipefail
shopt -s nullglob

SELF=$(realpath "$0")
CLUSTER_DIR=$(realpath -m "${CLUSTER_DIR:-${TMPDIR:-/tmp}/slurm-cluster}")
CLUSTER_PACKAGES=$(realpath -m "${CLUSTER_PACKAGES:-$CLUSTER_DIR/packages}")
export CLUSTER_DIR CLUSTER_PACKAGES
STATE=$CLUSTER_DIR/state
declare -A ADDRESS=([head]=10.77.0.1 [login]=10.77.0.2 [login2]=10.77.0.3 [node1]=10.77.0.11 [node2]=10.77.0.12 [node3]=10.77.0.13)
LOGINS=(login login2)
NODES=(node1 node2 node3)
CONTROLLERS=(freezer memory devices)

die() { echo "cluster.sh: $*" >&2; exit 1; }

retry() {  # retry WHAT COMMAND...: for up to a minute
    local what=$1 deadline=$((SECONDS + 60))
    until "${@:2}" &>/dev/null; do
        ((SECONDS < deadline)) || die "timed out waiting for $what"
        sleep 0.2
    done
}

# The hosts' /usr and /etc: a Debian release, with its Slurm, Lmod and Python. The machine gets no users or services.
unpack() {
    local root=$CLUSTER_PACKAGES/root
    local site=slurmctld,slurmd,slurm-client,slurmdbd,munge,mariadb-server,lmod,bindfs,fuse3
    local tools=python3,python3-venv,bubblewrap,slirp4netns,iproute2,procps,mount,curl,git,ca-certificates,netbase,tzdata
    [[ -e $CLUSTER_PACKAGES/complete ]] && return
    mkdir -p "$CLUSTER_PACKAGES"
    rm -rf --one-file-system "$root"
    unshare --mount --pid --fork --mount-proc mmdebstrap --quiet --variant=apt --include="$site,$tools" \
        --dpkgopt=path-exclude=/usr/share/{doc,info,locale,man}/\* "${CLUSTER_RELEASE:-trixie}" "$root"
    rm -rf --one-file-system "$root/var" "$root/etc/resolv.conf"
    touch "$CLUSTER_PACKAGES/complete"
}

# Slurm's plugin for cgroup v2 wants a scope from systemd, which the hosts do not run. So only v1 can enforce limits.
has-cgroups() {
    local name
    for name in "${CONTROLLERS[@]}"; do
        [[ -e /sys/fs/cgroup/$name/tasks ]] || return 1
    done
    [[ ${CLUSTER_CGROUPS:-1} == 1 ]]
}

configure() {
    local host user name id=61001
    mkdir -p "$STATE"/{etc,conf,log,pid,cgroup,spool,db,shared}
    cp "$CLUSTER_PACKAGES"/root/etc/{passwd,group} "$STATE/etc"
    for user in user1 user2; do
        echo "$user:x:$id:$id::/srv/$user:/bin/bash" >>"$STATE/etc/passwd"
        echo "$user:x:$id:" >>"$STATE/etc/group"
        install -d -m 700 -o $id -g $id "$STATE/shared/$user"
        id=$((id + 1))
    done
    echo lab:x:61100:user1,user2 >>"$STATE/etc/group"
    printf '%s: files\n' passwd group hosts >"$STATE/etc/nsswitch.conf"
    echo "nameserver 127.0.0.1" >"$STATE/etc/resolv.conf"  # Apptainer needs the file.
    echo "127.0.0.1 localhost" >"$STATE/etc/hosts"
    for host in "${!ADDRESS[@]}"; do echo "${ADDRESS[$host]} $host" >>"$STATE/etc/hosts"; done
    ln -s /run/cluster/conf "$STATE/etc/slurm"
    (umask 077 && head -c 128 /dev/urandom >"$STATE/conf/munge.key")
    echo "${CLUSTER_STALE:-2}" >"$STATE/stale"
    mkdir -p "$STATE"/shared/site/modules/{site,tools} "$STATE/etc/lmod"
    echo /srv/site/modules >"$STATE/etc/lmod/modulespath"
    for name in site/2.0 tools/1.0; do
        echo "prepend_path('PATH', '/srv/site/$name/bin')" >"$STATE/shared/site/modules/$name.lua"
    done

    cat >"$STATE/conf/slurm.conf" <<END
ClusterName=test
SlurmctldHost=head
SlurmUser=root
StateSaveLocation=/run/cluster/spool
SlurmdSpoolDir=/var/tmp/slurmd
SlurmctldPidFile=/run/slurmctld.pid
SlurmdPidFile=/run/slurmd.pid
SlurmctldLogFile=/run/cluster/log/slurmctld.log
SlurmdLogFile=/run/cluster/log/%n.log
MailProg=/bin/true
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU_Memory
DefMemPerCPU=500
SlurmdParameters=config_overrides
GresTypes=gpu
PreemptType=preempt/partition_prio
PreemptMode=REQUEUE
ReturnToService=2
# Shorter than Slurm's defaults (300, 300 and 30 seconds), to keep tests short.
SlurmdTimeout=20
MinJobAge=30
KillWait=5
NodeName=node[1-2] CPUs=4 RealMemory=4000
NodeName=node3 CPUs=4 RealMemory=4000 Gres=gpu:a100:2
PartitionName=main Nodes=node[1-2] Default=YES DefaultTime=10 MaxTime=60 PriorityTier=2 PreemptMode=OFF
PartitionName=gpu Nodes=node3 DefaultTime=10 MaxTime=60 PriorityTier=2 PreemptMode=OFF
PartitionName=scavenger Nodes=node[1-3] DefaultTime=10 MaxTime=60 PriorityTier=1 GraceTime=10
END
    echo "NodeName=node3 Name=gpu Type=a100 File=/run/gpu[0-1]" >"$STATE/conf/gres.conf"
    echo CgroupPlugin=cgroup/v1 >"$STATE/conf/cgroup.conf"  # slurmd fails if it has to detect the version
    if has-cgroups; then
        printf '%s\n' ProctrackType=proctrack/cgroup TaskPlugin=task/cgroup >>"$STATE/conf/slurm.conf"
        printf '%s\n' Constrain{RAMSpace,SwapSpace,Devices}=yes >>"$STATE/conf/cgroup.conf"
        # Below the caller's own cgroups, so that the caller's limits still apply.
        for name in "${CONTROLLERS[@]}"; do
            echo "/sys/fs/cgroup/$name$(sed -n "s/^[0-9]*:$name://p" /proc/self/cgroup)/slurm-cluster-$$" >"$STATE/cgroup/$name"
        done
    else
        echo "cluster.sh: without cgroup v1, memory and GPU limits are not enforced" >&2
        echo ProctrackType=proctrack/linuxproc >>"$STATE/conf/slurm.conf"
    fi
    if [[ ${CLUSTER_ACCOUNTING:-1} == 1 ]]; then
        printf '%s\n' AccountingStorage{Type=accounting_storage/slurmdbd,Host=head,TRES=gres/gpu} \
            AccountingStorageEnforce=associations,limits,qos JobAcctGatherType=jobacct_gather/linux >>"$STATE/conf/slurm.conf"
        (umask 077 && printf '%s\n' DbdHost=head SlurmUser=root PidFile=/run/slurmdbd.pid LogFile=/run/cluster/log/slurmdbd.log \
            Storage{Type=accounting_storage/mysql,Host=127.0.0.1,User=root} >"$STATE/conf/slurmdbd.conf")
    fi
    echo "${CLUSTER_CONF:-}" >>"$STATE/conf/slurm.conf"
    echo "${CLUSTER_CGROUP_CONF:-}" >>"$STATE/conf/cgroup.conf"
}

# Process 1 of a host. It has its own name, network, processes, cgroups, /run, /tmp, /var/tmp and /dev/shm.
init() {
    local host=$1 stale name
    stale=$(<"$STATE/stale")
    hostname "$host"
    ip link set lo up
    if [[ $host == head ]]; then ip link add eth0 type bridge; fi
    retry "the network" ip link set eth0 up
    ip address add "${ADDRESS[$host]}/24" dev eth0
    mount -t overlay overlay -o "lowerdir=$STATE/etc:$CLUSTER_PACKAGES/root/etc" /etc
    mount --bind -o ro "$CLUSTER_PACKAGES/root/usr" /usr
    PATH=/usr/sbin:/usr/bin
    mount -t sysfs sysfs /sys
    mount -t tmpfs tmpfs /sys/fs/cgroup
    for name in "${CONTROLLERS[@]}"; do
        [[ -e $STATE/cgroup/$name ]] || continue
        mkdir "/sys/fs/cgroup/$name"
        mount -t cgroup -o "$name" cgroup "/sys/fs/cgroup/$name"
    done
    mount -t tmpfs -o mode=755 tmpfs /run
    mount -t tmpfs tmpfs /dev/shm
    mkdir /run/{cluster,munge,mysqld}
    mount --bind "$STATE" /run/cluster
    if [[ -d $CLUSTER_DIR/software ]]; then mount --bind "$CLUSTER_DIR/software" /mnt; fi
    cd /run/cluster
    for name in tmp var/tmp; do
        install -d -m 1777 "local/$host/$name"
        mount --bind "local/$host/$name" "/$name"
    done
    if ((stale)); then  # One FUSE mount per host gives each its own cache and its own locks.
        bindfs -o "attr_timeout=$stale,entry_timeout=$stale,negative_timeout=$stale" /run/cluster/shared /srv
    else
        mount --bind shared /srv
    fi
    if [[ $host == node3 ]]; then mknod -m 666 /run/gpu0 c 195 0; mknod -m 666 /run/gpu1 c 195 1; fi
    munged --force --key-file=/run/cluster/conf/munge.key --seed-file=/run/munge/seed --log-file="/run/cluster/log/munge-$host.log"
    if [[ $host == node* ]]; then env -i PATH=/usr/sbin:/usr/bin slurmd -b; fi
    touch /run/cluster-ready
    exec bash -c 'while :; do sleep infinity & wait; done'
}

identity() { echo "$1 $(cut -d' ' -f22 "/proc/$1/stat" 2>/dev/null)"; }

pid_of() {  # The start time guards against a reused process id.
    local saved
    saved=$(cat "$STATE/pid/$1" 2>/dev/null) && [[ $saved == "$(identity "${saved% *}")" ]] && echo "${saved% *}"
}

on() (  # on [USER@]HOST COMMAND...
    user=user1 host=${1#*@} home=/
    [[ $1 == *@* ]] && user=${1%@*}
    [[ $user == root ]] || home=/srv/$user
    pid=$(pid_of "$host") || die "host '$host' is not running"
    exec nsenter --target "$pid" --mount --uts --ipc --net --pid \
        setpriv --reuid "$user" --regid "$user" --init-groups \
        env -i -C "$home" HOME="$home" USER="$user" LOGNAME="$user" LANG=C.UTF-8 PATH=/usr/sbin:/usr/bin "${@:2}"
)

boot() {
    local host=$1 parent pid file
    [[ ${ADDRESS[$host]:-} ]] || die "unknown host '$host'"
    ! pid_of "$host" >/dev/null || die "host '$host' is already running"
    (
        for file in "$STATE"/cgroup/*; do
            mkdir -p "$(<"$file")/$host"
            echo $BASHPID >"$(<"$file")/$host/cgroup.procs"
        done
        exec setsid unshare --mount --uts --ipc --net --pid --cgroup --fork --mount-proc bash "$SELF" _init "$host"
    ) </dev/null &>>"$STATE/log/init-$host.log" &
    parent=$!
    retry "$host" grep -x unshare "/proc/$parent/comm"  # Before that, its child may be mkdir.
    retry "$host" pgrep -P $parent
    pid=$(pgrep -P $parent)
    identity "$pid" >"$STATE/pid/$host"
    if [[ $host != head ]]; then
        on root@head ip link delete "$host" 2>/dev/null || true
        nsenter --target "$(pid_of head)" --net ip link add "$host" up master eth0 type veth peer name eth0 netns "$pid"
    fi
    retry "$host" test -e "/proc/$pid/root/run/cluster-ready"
}

crash() {  # The kernel kills every process of a PID namespace with its process 1.
    local pid
    pid=$(pid_of "$1") || return 0
    kill -KILL "$pid"
    retry "$1 to stop" test ! -e "/proc/$pid"
    rm "$STATE/pid/$1"
}

accounting() {
    on root@head mariadb-install-db --no-defaults --user=root --datadir=/run/cluster/db --skip-test-db
    on root@head setsid -f mariadbd --no-defaults --user=root --datadir=/run/cluster/db --bind-address=127.0.0.1 \
        --skip-grant-tables --innodb-flush-log-at-trx-commit=0
    # slurmdbd would create it, but libmariadb 11.8 cannot reuse the connection that has failed to find it.
    retry MariaDB on root@head mariadb --no-defaults -e 'create database slurm_acct_db'
    on root@head slurmdbd
    retry slurmdbd on root@head sacctmgr list cluster
    on root@head sacctmgr -i add cluster test
    on root@head sacctmgr -i add qos small MaxJobsPerUser=2 MaxSubmitJobsPerUser=4
    on root@head sacctmgr -i add account lab
    on root@head sacctmgr -i add user user1,user2 Account=lab QOS=normal,small DefaultQOS=normal
}

all_idle() { [[ $(on login sinfo -h -p scavenger -t idle -o '%D %t') == "${#NODES[@]} idle" ]]; }

up() {
    local host
    for host in "${!ADDRESS[@]}"; do ! pid_of "$host" >/dev/null || die "a cluster is running in $CLUSTER_DIR"; done
    down
    rm -rf "$STATE"
    trap 'down; echo "cluster.sh: start-up failed; see $STATE/log" >&2' EXIT
    umask 022
    unpack
    configure
    boot head
    if [[ -e $STATE/conf/slurmdbd.conf ]]; then (accounting) </dev/null &>>"$STATE/log/accounting.log"; fi
    on root@head slurmctld </dev/null &>>"$STATE/log/init-head.log"
    for host in "${LOGINS[@]}" "${NODES[@]}"; do boot "$host"; done
    retry "the nodes" all_idle
    trap - EXIT
    echo "$(on login sinfo --version) is up. The hosts' /srv is $STATE/shared"
}

down() {
    local host file
    for host in "${NODES[@]}" "${LOGINS[@]}" head; do crash "$host"; done
    for file in "$STATE"/cgroup/*; do
        if [[ -d $(<"$file") ]]; then retry "cgroups to empty" find "$(<"$file")" -type d -delete; fi
    done
}

((EUID == 0)) || die "run as root"
case ${1:-}/$# in
    unpack/1 | has-cgroups/1 | up/1 | down/1) "$1" ;;
    boot/2 | crash/2) [[ $2 != head ]] || die "head holds the network; stop its daemons instead"; "$1" "$2" ;;
    _init/2) [[ $$ == 1 ]] || die "_init is internal"; init "$2" ;;
    exec/[12]) die "usage: cluster.sh exec [USER@]HOST COMMAND..." ;;
    exec/*) on "${@:2}" ;;
    *) die "usage: cluster.sh unpack | has-cgroups | up | down | exec [USER@]HOST COMMAND... | crash HOST | boot HOST" ;;
esac
