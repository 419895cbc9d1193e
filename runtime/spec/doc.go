// Package spec describes Muster's functions declaratively. A [Function] value lists a function's
// ops, its background workers, the KV buckets that it uses and the other functions that it calls.
//
// From that value alone, this package derives request decoding ([NewOp]), JSON Schemas
// ([SchemasOf]), the AsyncAPI document ([AsyncAPI]) and NATS permissions ([PermissionsOf]). Package
// runtime serves the value on a NATS connection. Start reading at function.go and op.go.
//
// This package imports no NATS client, so the code that defines a function need not import one.
package spec
