package cli

import (
	"maps"
	"strings"

	"github.com/spf13/cobra"
)

// AllExamples returns the examples in the help, by the path of their command. test/docs parses every line.
func AllExamples(addons Addons) map[string]string {
	all := coreExamples()
	for _, examples := range addons.Examples {
		maps.Copy(all, examples)
	}
	return all
}

func coreExamples() map[string]string {
	return map[string]string{
		"relevo": `
  relevo status
  sudo relevo switchover pi2
  relevo health pi2`,

		"relevo status": `
  relevo status
  relevo status --watch
  relevo status --wait 5m`,
		"relevo members": `
  relevo members
  relevo members -o json
  sudo relevo members --self`,
		"relevo services": `
  relevo services
  relevo services pi2
  relevo services --browse --type http`,
		"relevo lost": `
  sudo relevo lost pi1`,
		"relevo health": `
  relevo health
  relevo health pi2`,
		"relevo top": `
  relevo top
  relevo top --once`,
		"relevo history": `
  relevo history
  relevo history --audit`,
		"relevo explain": `
  relevo explain
  relevo explain --term 7`,

		"relevo switchover": `
  sudo relevo switchover pi2 --dry-run
  sudo relevo switchover pi2
  sudo relevo switchover --why "new SD card"`,
		"relevo pause": `
  sudo relevo pause --why "new switch"`,
		"relevo resume": `
  sudo relevo resume
  sudo relevo resume --force   # the master is off for sure`,
		"relevo acknowledge": `
  relevo explain
  sudo relevo acknowledge`,
		"relevo step-down": `
  sudo relevo step-down pi2
  sudo relevo step-down --force`,
		"relevo failover": `
  sudo relevo failover
  sudo relevo failover pi2 --force`,

		"relevo init": `
  sudo relevo init
  sudo relevo init --yes --cluster home --vip 192.168.1.250`,
		"relevo join": `
  sudo relevo join 1K3Q9ZXW-…
  sudo relevo join --address 192.168.1.10 1K3Q9ZXW-…`,
		"relevo token create": `
  sudo relevo token create
  sudo relevo token create --server --uses 2 --ttl 1h   # for candidates
  sudo relevo token create --replace pi2   # a new host for a dead one`,
		"relevo token list": `
  relevo token list`,
		"relevo token revoke": `
  sudo relevo token revoke 7ZK2M0QD
  sudo relevo token revoke --all`,
		"relevo invite": `
  sudo relevo invite pi3 -o pi3.invitation
  sudo true && sudo relevo invite pi3 | ssh pi3 'umask 077; cat >invitation'
  ssh -t pi3 'sudo relevo join invitation && rm invitation'`,
		"relevo promote": `
  sudo relevo promote pi3`,
		"relevo demote": `
  sudo relevo demote pi3`,
		"relevo restrict": `
  sudo relevo restrict --dry-run
  sudo relevo restrict`,
		"relevo rename": `
  sudo relevo rename kitchen`,
		"relevo leave": `
  sudo relevo leave`,
		"relevo remove": `
  sudo relevo remove pi3
  sudo relevo remove pi3 --force   # it was stolen`,

		"relevo doctor": `
  sudo relevo doctor
  sudo relevo doctor -o json`,
		"relevo replica verify": `
  sudo relevo replica verify
  sudo relevo replica verify pi2 --compare-only`,
		"relevo rehearse": `
  sudo relevo rehearse
  sudo relevo rehearse pi2`,
		"relevo diff-lost": `
  sudo relevo diff-lost
  sudo relevo diff-lost 7 --write lost`,
		"relevo recover": `
  sudo relevo recover --dry-run
  sudo relevo recover
  sudo relevo recover --lost pi1,pi3 --yes`,

		"relevo access create": `
  sudo relevo access create laptop --role operator --ttl 30d
  relevo --context laptop.relevo status`,
		"relevo access list": `
  relevo access list`,
		"relevo access revoke": `
  sudo relevo access revoke laptop`,
		"relevo rotate gossip-key": `
  sudo relevo rotate gossip-key
  relevo rotate status`,
		"relevo rotate ca": `
  sudo relevo rotate ca
  relevo rotate status
  sudo relevo rotate ca --finish`,
		"relevo rotate tokens": `
  sudo relevo rotate tokens`,
		"relevo rotate status": `
  relevo rotate status --watch`,
		"relevo kubernetes config": `
  sudo relevo kubernetes config | install -D -m 600 /dev/stdin ~/.kube/home.yaml
  sudo relevo kubernetes config --mend`,
		"relevo kubernetes endpoint": `
  sudo relevo kubernetes endpoint`,
		"relevo kubernetes endpoint move": `
  sudo relevo kubernetes endpoint move`,
		"relevo kubernetes endpoint restore": `
  sudo relevo kubernetes endpoint restore
  sudo relevo kubernetes endpoint restore --certificate   # no node uses the virtual IP any more`,
		"relevo kubernetes rbac": `
  relevo kubernetes rbac | kubectl apply -f -
  relevo kubernetes rbac --conditions --nodes pi1,pi2 | kubectl apply -f -`,
		"relevo kubernetes token": `
  sudo relevo kubernetes token | install -m 600 /dev/stdin token
  sudo true && sudo relevo kubernetes token | ssh pi3 'umask 077; cat >token'
  ssh -t pi3 'test -s token && sudo install -m 600 token /etc/relevo/kubernetes.token && rm token'`,

		"relevo config check": `
  sudo relevo config check
  sudo relevo config check --drop-in 50-mine.yaml=new.yaml
  relevo config check --other-host relevo.yaml`,
		"relevo config show": `
  sudo relevo config show`,
		"relevo version": `
  relevo version`,
	}
}

// addExamples puts the examples into the help of cmd and of the commands below it.
func addExamples(cmd *cobra.Command, examples map[string]string) {
	cmd.Example = strings.TrimPrefix(examples[cmd.CommandPath()], "\n")
	for _, c := range cmd.Commands() {
		addExamples(c, examples)
	}
}
