package compare

import "context"

// Stamp returns a hash of the names, inode numbers, sizes and change times in a tree. Any change after Stamp has returned alters
// that hash, except for a write through an existing memory mapping.
func Stamp(ctx context.Context, tree Tree) (stamp uint64, err error) {
	walker := newWalker(tree)
	defer walker.close()
	for ctx.Err() == nil {
		e, err := walker.next()
		if err != nil {
			return 0, err
		}
		if e == nil {
			NextTick()
			return stamp, nil
		}
		stamp = hashNumbers(stamp, e.key, e.Stamp)
	}
	return 0, ctx.Err()
}
