// Package usergroups keeps the group memberships by which partitions and reservations admit users.
//
// Apply cannot ask a name service. The controller that takes a submission or an update does, and records the answer first if it has
// changed. Only groups that a partition or a reservation names are recorded.
package usergroups
