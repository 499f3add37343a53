package page

import (
	"fmt"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/jobreport"
)

// FindJob returns the id of the record that a viewer has named, and the index if that was an element of an array.
func (r *Request) FindJob(name string) (id uint32, index string, err error) {
	id, element, err := jobreport.ParseName(name)
	if err != nil {
		return 0, "", NotFound(err.Error())
	}
	if element == nil {
		return id, "", nil
	}
	index = fmt.Sprint(*element)
	filter := &apiv1.JobFilter{Elements: []*apiv1.ArrayElements{{JobId: id, Indexes: index}}}
	list, err := apiv1connect.NewJobServiceClient(r.API).ListJobs(r.Context(), &apiv1.ListJobsRequest{Filter: filter, Brief: true})
	if err != nil {
		return 0, "", err
	}
	if len(list.Jobs) == 0 {
		return 0, "", NotFound(fmt.Sprintf("there is no array %d with an element %s", id, index))
	}
	return list.Jobs[0].Id, index, nil
}

// JobNames returns the names of jobs by id. It leaves out those that it cannot read, because their ids are true too.
func (r *Request) JobNames(ids []uint32) map[uint32]string {
	list, _ := apiv1connect.NewJobServiceClient(r.API).ListJobs(r.Context(), &apiv1.ListJobsRequest{
		Filter: &apiv1.JobFilter{JobIds: ids}, ExactIds: true, Brief: true,
		Read: &apiv1.ReadOptions{Consistency: apiv1.ReadConsistency_READ_CONSISTENCY_STALE},
	})
	return jobreport.Names(list.GetJobs())
}
