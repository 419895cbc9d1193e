#compdef muster
# Zsh completion for muster. Load it after compinit with: source <(muster completion zsh)
#
# `muster __complete -- WORDS...` prints one candidate for the last word per line, optionally with a
# tab and a description. It prints only ":files" if the word should be a file name.
_muster() {
	local -a candidates
	candidates=(${(f)"$(${~words[1]} __complete -- "${(@)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null)"})
	if [[ $candidates[1] == :files ]]; then
		# Complete the path after any --flag= or @.
		compset -P '*[=@]'
		_files
	else
		# _describe expects "candidate:description", with other colons escaped.
		candidates=("${(@)${(@)candidates//:/\\:}/$'\t'/:}")
		_describe muster candidates
	fi
}
if [[ $funcstack[1] == _muster ]]; then # autoloaded from fpath, not sourced
	_muster "$@"
else
	compdef _muster muster
fi
