#!/bin/sh
# Deploys a release to the members of raftyard@.service. docs/library/PRODUCTION.md describes the steps.
# Copy this file, and enter your hosts, your group (here "shop") and your class (here "shop:Shop").
# Usage: deploy.sh RELEASE [--fix]
release=${1:?name the directory of a release}
fail() { echo "deploy.sh: $*" >&2; exit 1; }
on() { ssh -o ConnectTimeout=10 "$@"; }
restart() {
    echo "restarting $1"
    on $1 "ln -sfn $release /opt/raftyard/shop/current && timeout 600 systemctl restart raftyard@shop" && return
    on $1 "journalctl -u raftyard@shop -n 10; systemctl status raftyard@shop"
    fail "$1 did not become ready"
}
# A member that gives curl no answer counts as down, unless the probe itself has failed.
bad_probe() { fail "$1 runs a member that curl cannot reach on port 9001, so no member was restarted"; }
must_be_down() { on $1 "systemctl is-active --quiet raftyard@shop"; [ $? = 3 ] || bad_probe $1; }
must_be_unhealthy() { if $release/bin/raftyard health --endpoints $1:8001 >/dev/null 2>&1; then bad_probe $1; fi; }

serving= idle= hanging= restarts=
for host in host-a host-b host-c; do
    on $host "test -x $release/bin/raftyard" || fail "$host is down, or does not have $release"
    on $host "command -v curl" >/dev/null || fail "$host does not have curl"
    answer=$(on $host "curl -s --noproxy localhost --max-time 30 http://localhost:9001/readyz")
    case $?:$answer in
        *'"serving":true'* | *'"serving": true'*) serving="$serving $host"; continue ;;
        *'"serving":'*) ;;
        # After a timeout, one member may be taken as hanging. Several timeouts suggest a packet filter.
        28:*) must_be_unhealthy $host; [ -z "$hanging" ] || must_be_down $host; hanging=$host ;;
        *) must_be_unhealthy $host; must_be_down $host ;;
    esac
    idle="$idle $host"
done

if [ "$serving" ] && [ "$2" != --fix ]; then
    case $(cd $release && bin/raftyard check shop:Shop --against "$RAFTYARD_ENDPOINTS" | tail -n 1) in
        "verdict: no obstacle found"*) ;;
        "verdict: needs a switch or a version"*) fail "the code has changed, but not its label. Only for a fix, add --fix" ;;
        *) fail "the check did not pass, so no member was restarted" ;;
    esac
fi

print_label="cd $release && bin/raftyard label shop:Shop"
label=$(sh -c "$print_label") || fail "$release cannot be loaded"
for host in $idle $serving; do
    [ "$(on $host "$print_label")" = "$label" ] || fail "$release differs between $host and this host. Install it again"
done

[ "$serving" ] || echo "no member serves. After a crash, first deploy the release that served last"

# A restart can wait for a long time, so show why.
while sleep 30 >/dev/null 2>&1 && kill -0 $$ 2>/dev/null; do $release/bin/raftyard status; done &
trap "kill $!" EXIT

# Members that do not serve go first. They restart together, because they can wait for each other.
for host in $idle; do restart $host & restarts="$restarts $!"; done
for job in $restarts; do wait $job || exit 1; done
for host in $serving; do restart $host; done

for try in $(seq 60); do
    problems=$($release/bin/raftyard health) && exit 0
    sleep 2
done
fail "$problems"
