// Package gang checks that the nodes of a placement are together what the job asks for: features, profiles, segments, switches and
// contiguity. It also chooses their IMEX channel.
//
// fsm calls it for Place, after it has checked that each node exists and is free. It never changes the state, and never chooses nodes:
// the planner does.
package gang
