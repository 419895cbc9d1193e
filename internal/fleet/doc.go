// Package fleet is the model that functions, hives and commands share. It has the only decoder of each
// record that more than one of them reads, and the rules that interpret those records. It does no I/O.
//
//   - [DecodeDeclaration], [DecodeReport] and [DecodeLabels] read the records of a hive.
//   - [DecodeRollout] and [DecodeApp] read the parts of rollouts and apps that other functions need.
//   - [Hive.Agent] decides whether an agent is in sync.
//   - [Grade] and the functions that return one decide how `muster status` and the board show a state.
//
// Every decoder tolerates unknown fields. A record that fails to decode is unreadable: its reader must
// not treat it as absent, empty or healthy, and must not overwrite it.
package fleet
