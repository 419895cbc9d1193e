package registry

import (
	"context"
	"strconv"

	"muster/runtime"
	"muster/runtime/spec"
	"muster/runtime/trigger"
	"muster/wire"
)

// This file lets operators manage dead letters without the permission to read their stream, which
// holds BGP keys, or to publish triggers. A caller gives only a number, so a replay can publish
// nothing but what its sender was permitted to.

func (r *registry) deadLetterOps() []runtime.Op {
	number, notFound := []string{"number"}, []wire.Code{wire.RecordNotFound}
	hidden := spec.Command{Hidden: true} // see muster dead
	return []runtime.Op{
		runtime.NewOp[wire.Page, wire.DeadLetters](runtime.Op{
			Name: "letters", Description: "list the dead letters, without their contents", Added: true, Command: hidden,
		}, func(ctx context.Context, req *runtime.Request[wire.Page]) (any, error) {
			return r.dead.List(ctx, req.Body)
		}),
		runtime.NewOp[struct{}, wire.DeadLetter](runtime.Op{
			Name: "letter", Description: "show a dead letter, with its secret values masked", IDs: number, Restricted: true, Added: true, Codes: notFound, Command: hidden,
		}, byNumber(r, func(d trigger.DeadLetters, ctx context.Context, n uint64) (wire.DeadLetter, error) {
			letter, err := d.Show(ctx, n)
			return redact(letter), err
		})),
		runtime.NewOp[struct{}, wire.DeadLetterRemoved](runtime.Op{
			Name: "replay", Description: "publish a dead letter as a trigger again, and remove it", IDs: number, Changes: true, NoTrigger: true, Added: true, Codes: notFound, Command: hidden,
		}, byNumber(r, trigger.DeadLetters.Replay)),
		runtime.NewOp[struct{}, wire.DeadLetterRemoved](runtime.Op{
			Name: "discard", Description: "remove a dead letter", IDs: number, Changes: true, NoTrigger: true, Added: true, Codes: notFound, Command: hidden,
		}, byNumber(r, trigger.DeadLetters.Discard)),
	}
}

// byNumber returns the handler of an op whose subject ends in the number of a dead letter.
func byNumber[Reply any](r *registry, do func(trigger.DeadLetters, context.Context, uint64) (Reply, error)) func(context.Context, *runtime.Request[struct{}]) (any, error) {
	return func(ctx context.Context, req *runtime.Request[struct{}]) (any, error) {
		n, err := strconv.ParseUint(req.IDs[0], 10, 64)
		if err != nil {
			return nil, wire.Invalid("number", "%q is not the number of a dead letter; see muster dead list", req.IDs[0])
		}
		return do(r.dead, ctx, n)
	}
}
