// Package bounded has codecs that count what a request contains before they decode it.
//
// An empty message takes 2 bytes on the wire and hundreds in memory, so a limit on a request's size does not limit what decoding it
// costs. The count allocates nothing per entry and stops at the first exceeded limit. What decompression and decoding will
// allocate is charged to the call's budget.Claim.
//
// The count of a JSON request also finds the fields and enum values that decoding drops; see Unknown.
//
// Package rpc installs the codecs in the servers of controllers and agents. They check no field's meaning: handlers do.
package bounded
