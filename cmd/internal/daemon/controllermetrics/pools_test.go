package controllermetrics

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm/level"
)

func TestNodesThatAreOffAreNotDownAndAFailedRequestShows(t *testing.T) {
	c := newCluster(t, level.Min)
	c.apply(`configure{configuration{cluster_name:"t" partitions{name:"main" nodes:"ALL" is_default:true}
		node_pools{name:"gpu" max_nodes:3 shape{cpus:4 memory_mb:1000 gpus:2 gpu_type:"h100"} local{}}}}`)
	c.now = time.Now().Add(time.Hour) // The back-off outlasts the test.
	c.apply(`change_power{nodes:1 request{cause:POWER_CAUSE_MINIMUM}}`)
	c.apply(fmt.Sprintf(`change_power{nodes:1 fail{requests:%d message:"no capacity"}}`, c.machine.Publish().Node(1).Power.Request))
	page := c.scrape()
	for _, line := range []string{
		`muster_nodes{state="down"} 0`, `muster_nodes{state="powered_down"} 3`, `muster_gpus{state="powered_down",type="h100"} 6`,
		`muster_pool_nodes{pool="gpu",state="powering_down"} 1`, `muster_pool_nodes{pool="gpu",state="powered_down"} 2`,
		`muster_pool_max_nodes{pool="gpu"} 3`, `muster_pool_failed_requests{pool="gpu"} 1`, `muster_pool_backing_off{pool="gpu"} 1`,
	} {
		if !strings.Contains(page, line+"\n") {
			t.Errorf("the scrape lacks %s", line)
		}
	}
}
