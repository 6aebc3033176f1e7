// Package api connects people and programs with the agent.
//
// It holds the types of all requests and answers, the table of verbs ([Rules]), and the
// [Client] that the command line uses. It knows nothing about the cluster: a [Source] supplies
// the answers and carries out the orders, and package server is its HTTP side.
//
// Scripts rely on the JSON of the types: fields are added, never renamed. Times are RFC 3339 in
// UTC from wall clocks, for people only. Durations are seconds. null means "not known".
package api
