package wording

import (
	"fmt"
	"strings"
)

// sharedLimit is a frozen message that serves several checks. It has a count for each subject, and then a limit for each.
type sharedLimit struct {
	frozen string
	// subjects have a %d for the count.
	subjects []string
	// otherwise is the message of a further check that the frozen one does not mention, with a %d for the last limit.
	otherwise string
}

var sharedLimits = []sharedLimit{
	{"has %d requests of devices and %d names of ranks' nodes; at most %d and %d are possible",
		[]string{"--gres has %d entries", "--nodelist names the nodes of %d tasks"}, "--relative is above the limit of %d"},
	{frozen: "asks for %d tasks on %d nodes; at most %d tasks on %d nodes are possible",
		subjects: []string{"asks for %d tasks", "asks for %d nodes"}},
	{frozen: "%d arguments with %d bytes are added at a resume; at most %d with %d are possible",
		subjects: []string{"there are %d resume arguments", "the resume arguments have %d bytes"}},
	{frozen: "%d accounts, %d users, %d qualities of service are too many; at most %d, %d, %d are possible",
		subjects: []string{"there would be %d accounts", "there would be %d users", "there would be %d QOS"}},
}

// nameExceededLimit returns a message about the first limit that is exceeded, or "" if the message is not one of sharedLimits.
func nameExceededLimit(message string) string {
	if !strings.HasSuffix(message, " are possible") {
		return ""
	}
	for _, row := range sharedLimits {
		numbers := make([]uint64, 2*len(row.subjects))
		targets := make([]any, len(numbers))
		for i := range numbers {
			targets[i] = &numbers[i]
		}
		if _, err := fmt.Sscanf(message+"\n", row.frozen+"\n", targets...); err != nil {
			continue
		}
		counts, limits := numbers[:len(row.subjects)], numbers[len(row.subjects):]
		for i, subject := range row.subjects {
			if counts[i] > limits[i] {
				return fmt.Sprintf(subject+"; the limit is %d", counts[i], limits[i])
			}
		}
		if row.otherwise != "" {
			return fmt.Sprintf(row.otherwise, limits[len(limits)-1])
		}
	}
	return ""
}
