// Package siteprograms tests the programs of ops/deploy/site: the power fence against fence_ipmilan and OpenIPMI's simulator of a BMC,
// and the health checks against imitations of dcgmi and all_reduce_perf, with the agent's parser of findings.
package siteprograms
