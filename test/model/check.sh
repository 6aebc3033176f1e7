#!/bin/bash
# Checks lease.pml, pledge.pml, gate.pml, pair.pml, volume.pml and hostfence.pml with spin: that the promises hold, that each protection is missed when
# it is switched off, and that the model reaches the states that matter. The last line is
# the result.
set -eu -o pipefail
cd "$(dirname "$0")"

if ! command -v spin > /dev/null || ! command -v gcc > /dev/null; then
	if [ "$(id -u)" = 0 ] && command -v apt-get > /dev/null; then
		echo "model: installing spin and gcc ..."
		{ apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends spin gcc libc6-dev; } > /dev/null 2>&1 || true
	fi
	if ! command -v spin > /dev/null || ! command -v gcc > /dev/null; then
		echo "model: SKIPPED, NOTHING WAS CHECKED: spin and gcc are needed (apt-get install spin gcc)"
		exit 0
	fi
fi

dir=$(mktemp -d)
trap 'kill $(jobs -p) 2> /dev/null || true; rm -rf "$dir"' EXIT

# build NAME "GCC FLAGS" -DFLAG...: builds the checker in $dir/NAME.
build() {
	local name=$1 how=$2
	shift 2
	mkdir "$dir/$name"
	(cd "$dir/$name" && cp "$OLDPWD"/*.pml . && spin -a "$@" "$model" > spin.out && gcc -w -DSAFETY -DNOREDUCE -DMEMLIM=1900 $how -o pan pan.c) ||
		{ echo "model: $name does not build"; cat "$dir/$name/spin.out"; exit 1; }
}
value() { sed -n "s/^ *\([0-9]*\) $2.*/\1/p" "$dir/$1/pan.out"; }

# holds NAME WHAT -DFLAG...: visits every reachable state; none may break a promise.
total=0
holds() {
	local name=$1 what=$2
	shift 2
	build "$name" -O3 "$@"
	(cd "$dir/$name" && ./pan -E -m1000000 -w25 > pan.out 2>&1) || true
	if ! grep -q "errors: 0" "$dir/$name/pan.out" || grep -qE "max search depth too small|reached -DMEMLIM|Search not completed" "$dir/$name/pan.out"; then
		echo "model: BROKEN: $what ($*)"
		grep -E "errors:|assertion|depth|MEMLIM" "$dir/$name/pan.out"
		(cd "$dir/$name" && [ ! -e "$model.trail" ] || spin -t -p -g "$@" "$model" | tail -150)
		exit 1
	fi
	local states
	states=$(value "$name" "states, stored")
	total=$((total + states))
	echo "model: holds  $what: $states states, all of them ($*)"
}

# red NAME FLAGS: spin must find a broken promise. It searches breadth first, so it finds
# the shortest way.
red() {
	local name=$1
	shift
	build "$name" -DBFS "$@"
	(cd "$dir/$name" && ./pan -E -w20 > pan.out 2>&1) || true
	grep -q "assertion violated" "$dir/$name/pan.out" || { echo "model: GREEN: $* was not noticed"; touch "$dir/green"; return; }
	echo "model: red    $name after $(sed -n 's/.*(at depth \([0-9]*\)).*/\1/p' "$dir/$name/pan.out") steps"
	touch "$dir/$name.red"
}

model=gate.pml
holds gate "no acknowledged write is lost"
gate_off="GO_ON_BEFORE_REMOVAL PROMOTE_OUTSIDE RECORD_BEFORE_CATCHING_UP GO_ON_AFTER_RESTART GRANT_WHILE_RECORDING"
for f in $gate_off SEE_PROTECTED; do red "$f" "-D$f"; done

model=pledge.pml
holds pledge "pledges end before the next holder is acknowledged"
pledge_off="CLEAR_WHILE_PLEDGED CLEAR_UNKNOWN_TERM FORGET_PLEDGES NO_CATCH_UP"
for f in $pledge_off SEE_OUTLASTED SEE_CLEARED; do red "$f" "-D$f"; done

model=pair.pml
holds pair "the standby of a pair takes over only from a master that is bound, and has no lease"
pair_off="PAIR_NO_COVER PAIR_FORGET_BOND PAIR_CLAIM_EARLY PAIR_CLAIM_LATE PAIR_SHORT_CLAIM PAIR_NO_WAIT PAIR_DEAF PAIR_BLIND"
for f in $pair_off SEE_PAIR_TAKEOVER SEE_PAIR_ALONE; do red "$f" "-D$f"; done

model=volume.pml
holds volume "no pod is heard after its volume has moved"
volume_off="VOLUME_NO_WAIT VOLUME_NO_REVOKE VOLUME_COUNT_BLIND VOLUME_ANY_PODS VOLUME_ENDLESS_ALONE VOLUME_ANY_ORDER VOLUME_NO_RESTART_WAIT VOLUME_KEEP_NOTE VOLUME_TRUST_OLD_DISK"
for f in $volume_off SEE_VOLUME_MOVED; do red "$f" "-D$f"; done

model=hostfence.pml
holds hostfence "no write of a fenced host reaches the storage"
host_off="HOST_NO_RULE HOST_NO_REBOOT HOST_NO_REVOKE HOST_ANY_BOOT HOST_READMIT"
for f in $host_off SEE_HOST_DOOMED; do red "$f" "-D$f"; done
holds evictions "no host resumes after others have replaced its pod" -DEVICTIONS
evictions_off="HOST_NO_CHECK HOST_OLD_CHECK HOST_NOT_DUE"
for f in $evictions_off SEE_HOST_RESUMED; do red "$f" -DEVICTIONS "-D$f"; done

model=lease.pml
off="NO_S3_WAIT NO_DRIFT_MARGIN NO_FENCE WATCH_AFTER_EXIT NO_TERM_CHECK NO_FIRST_ACK NO_CONFIRM NO_RAFT_TERM ACK_WHILE_PROPOSED FORGET_RELEASE NO_EXEC_CONDITION NO_NOTE_START"
(
	for f in $off; do red "$f" -DMAXTERM=2 "-D$f"; done
	red GRANT_WHILE_PAUSED -DMAXTERM=2 -DMAXEPOCH=3 -DTTL=3 -DGRANT_WHILE_PAUSED
	red NO_KERNEL_FENCE -DMAXTERM=2 -DDISK_STALLS -DNO_KERNEL_FENCE
	red SEE_SILENCED -DMAXTERM=2 -DDISK_STALLS -DSEE_SILENCED
	red WAIT_UNFENCED -DMAXTERM=2 -DWAITS -DNO_KERNEL_FENCE
	red SEE_LAPSED -DMAXTERM=2 -DWAITS -DSEE_LAPSED
	red SEE_FAILOVER -DMAXTERM=2 -DSEE_FAILOVER
	red SEE_RETURN -DMAXTERM=3 -DTTL=3 -DSEE_RETURN
	red SEE_RESUME -DMAXTERM=2 -DMAXEPOCH=3 -DTTL=3 -DSEE_RESUME
) &
controls=$!
holds two "a failover, and terms given back" -DMAXTERM=2
holds three "three terms" -DMAXTERM=3 -DTTL=3 -DSTEPDOWN=0
holds pause "pause and resume" -DMAXTERM=2 -DMAXEPOCH=3 -DTTL=3 -DSTEPDOWN=0
holds stall "a disk that stalls for any time" -DMAXTERM=2 -DDISK_STALLS
holds waits "a control plane that waits in silence" -DMAXTERM=2 -DWAITS
wait $controls || { echo "model: the controls did not run"; exit 1; }
[ ! -e "$dir/green" ] || { echo "model: FAILED: a protection can be switched off, and spin does not notice"; exit 1; }
n=$(ls "$dir"/*.red | wc -l)
[ "$n" = 62 ] || { echo "model: FAILED: $n of 62 controls ran"; exit 1; }
echo "model: ok: $total states, at most one live control plane and no write lost in each; red, as they must be: $off GRANT_WHILE_PAUSED NO_KERNEL_FENCE WAIT_UNFENCED $pledge_off $gate_off $pair_off $volume_off $host_off $evictions_off; reached: a silenced master, one that resumes, a lease that outlasts its term, a failover, the way back, a resume, a protected failover, a takeover in a pair, a master that goes on alone, a moved volume, a fenced host, one that resumes"
