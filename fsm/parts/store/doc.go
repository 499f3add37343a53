// Package store stores changed jobs, attempts and nodes for the other parts. It keeps derived fields in step, sends the
// events, and tells its observers, which queue what is due at the end of the command.
//
// Every part embeds the one Store, and so has the command that is being applied. The store imports no part.
//
// It is a part of the state machine; fsm/README.md shows its place.
package store
