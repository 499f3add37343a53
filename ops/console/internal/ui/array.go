package ui

import (
	"fmt"

	g "maragu.dev/gomponents"

	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// ArrayURL returns the address of the list of an array's elements. JobURL of the same id shows only one record of the array.
func ArrayURL(id uint32) string { return fmt.Sprint(JobsPath, "?array=", id) }

// IsArray reports whether a row stands for all matching elements of an array.
func IsArray(row *queryv1.JobRow) bool { return len(row.Elements) > 0 }

// RowURL returns the job's page, or for an array the list of its elements.
func RowURL(row *queryv1.JobRow) string {
	if IsArray(row) {
		return ArrayURL(row.JobId)
	}
	return JobURL(row.JobId)
}

// RowLink links a row's id, which names array elements as squeue does.
func RowLink(row *queryv1.JobRow) g.Node {
	if IsArray(row) {
		return Link(RowURL(row), fmt.Sprint(row.JobId, " (array)"))
	}
	return Link(RowURL(row), jobreport.NameOf(row.JobId, row.ArrayJobId, row.ArrayIndexes))
}
