# Fish completion for muster. Load it with: muster completion fish | source
#
# `muster __complete -- WORDS...` prints one candidate for the last word per line, optionally with a
# tab and a description. It prints only ":files" if the word should be a file name.
function __muster_complete
    set -l words (commandline -opc)
    set -l word (commandline -ct)
    set -l program (string replace -r '^~' $HOME -- $words[1])
    set -e words[1]
    set -l candidates ($program __complete -- $words "$word" 2>/dev/null)
    if test "$candidates[1]" = :files
        # Complete the path after any --flag= or @.
        set -l prefix (string match -r '^.*[=@]' -- "$word")
        set candidates "$prefix"(__fish_complete_path (string replace -r '^.*[=@]' '' -- "$word"))
    end
    string join \n -- $candidates
end
complete -c muster -f -a '(__muster_complete)'
