// Package jwtform reads the form in which `scontrol token` prints a service token: a JWT that has the token where the signature
// belongs.
//
// Invariant: the header and the claims are never read. They are not signed, and are there for clients such as Slurm-web.
//
// Clients call it so that a controller of any release gets the plain token, and controllers for programs that send the JWT itself.
package jwtform
