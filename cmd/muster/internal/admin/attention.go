package admin

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// addAttention adds the list of what needs a person to `muster cluster status`.
func addAttention(f *cli.Fields, cluster *apiv1.GetClusterResponse) {
	if cluster.Attention == nil { // The controller is older than the list.
		for _, alarm := range cluster.Scheduler.GetAlarms() {
			f.Add("Alarm", "%s", alarm)
		}
		for _, warning := range slices.Concat(cluster.CertificateWarnings, cluster.AccessWarnings) {
			f.Add("Warning", "%s", warning)
		}
		return
	}
	for _, item := range cluster.Attention.Items {
		f.Add(labelOf(item), "%s", item.Message)
		for _, example := range item.Examples {
			subject := example.Name
			if example.JobId != 0 {
				subject = fmt.Sprintf("job %d (%.40s of %s)", example.JobId, example.Name, example.User)
			}
			if example.Message != "" {
				subject += ": " + example.Message
			}
			f.Add("", "  %s", subject)
		}
		if others := int(item.Count) - len(item.Examples); others > 0 && len(item.Examples) > 0 {
			f.Add("", "  and %d more", others)
		}
	}
}

// labelOf keeps the labels "Alarm" and "Warning", which scripts look for, to the kinds that have always had them.
func labelOf(item *apiv1.AttentionItem) string {
	switch item.Kind {
	case apiv1.AttentionItem_KIND_ALARM:
		return "Alarm"
	case apiv1.AttentionItem_KIND_CERTIFICATE, apiv1.AttentionItem_KIND_SETTINGS:
		return "Warning"
	}
	return "Attention"
}
