package claims

import (
	"reflect"
	"slices"
)

// operator returns KIND/NAME of the custom resource that runs a pod itself, or "".
func (c Consumer) operator() string {
	if c.pod == nil || c.workload == "" || slices.Contains([]string{"StatefulSet", "DaemonSet"}, c.owner) {
		return ""
	}
	return c.owner + "/" + c.workload
}

// operatorOf returns KIND/NAME of the custom resource whose own pods use a claim, or "".
func (all Consumers) operatorOf(claim Claim) (operator string) {
	// An operator may first fill a claim through a Job, and start its pod later.
	for _, owner := range claim.Metadata.OwnerReferences {
		operator = owner.Kind + "/" + owner.Name
	}
	for _, consumer := range all.Mounting(claim.Metadata.Name) {
		switch {
		case consumer.operator() != "":
			operator = consumer.operator()
		case consumer.owner != "Job":
			return ""
		}
	}
	return operator
}

// WithoutReplicas drops those of a namespace's bound volumes that an operator keeps on several hosts.
func (all Consumers) WithoutReplicas(volumes []Volume, known []Claim) (rest []Volume) {
	operators := make([]string, len(volumes))
	for i, volume := range volumes {
		claim, _ := volume.ClaimAmong(known)
		operators[i] = all.operatorOf(claim)
	}
	for i, volume := range volumes {
		replicated := false
		for j, other := range volumes {
			if operators[i] != "" && operators[i] == operators[j] && !reflect.DeepEqual(volume.Spec.NodeAffinity, other.Spec.NodeAffinity) {
				replicated = true
			}
		}
		if !replicated {
			rest = append(rest, volume)
		}
	}
	return rest
}
