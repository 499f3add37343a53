// Package siteoptions turns the values of a site's own job options into variables for tasks, prologs and epilogs.
package siteoptions

import (
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Prefix begins the name of each variable.
const Prefix = "MUSTER_OPTION_"

// Variables returns NAME=value for each option that was given.
func Variables(options *apiv1.TaskOptions) []string {
	var variables []string
	for _, o := range options.GetSiteOptions() {
		variables = append(variables, Prefix+strings.ToUpper(strings.ReplaceAll(o.Name, "-", "_"))+"="+o.Value)
	}
	return variables
}
