// Package nccl reads how many collectives each rank has launched from NCCL's RAS subsystem (NCCL 2.24 and later).
//
// Invariants:
//   - It connects only to a port on which the job's processes listen, and no others. NCCL sets SO_REUSEPORT, so another
//     job of the same user can listen on the same port, and would answer some of the connections.
//   - The answer is the job's data. Its size and its time are bounded, and only numbers are taken from it.
//
// A query can crash a sound job, as it does with NCCL 2.26 while a communicator is set up. So package watch asks only
// after the verdict that a job hangs.
package nccl
