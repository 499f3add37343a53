// Package tagcodec encodes and decodes protobuf messages by the struct tags of their generated types.
//
// The protobuf library builds descriptors and coders when a type is first used. For the API's messages that takes a quarter of the run
// time of sbatch or sinfo. This codec prepares nothing.
//
// Invariant: results equal the library's. A message that is unusual (maps, oneofs, floats, unknown fields) or invalid is left to the
// library.
//
// It is called by the Slurm-named commands only.
package tagcodec
