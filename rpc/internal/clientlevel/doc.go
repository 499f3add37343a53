// Package clientlevel lets a client say which feature level's fields it knows.
//
// A request that replaces the configuration or an account clears what it omits. A client of an earlier release omits the fields that it
// does not know, so controllers keep those.
package clientlevel
