// Package partition sets a partition's fields from Slurm's KEY=VALUE words.
//
// It is called by "scontrol update PartitionName" and by the import of slurm.conf. It never approximates: a value that has no
// exact equivalent is an error, and leaves the partition as it is.
package partition
