# Each number has a small factor that the first curves find, except the last.
mkdir numbers
echo '1000000007 * (2^127 - 1)' >numbers/a.txt
echo '998244353 * (2^107 - 1)' >numbers/b.txt
echo '1000000009 * (2^89 - 1)' >numbers/c.txt
echo '(2^127 - 1) * (2^107 - 1)' >numbers/d.txt
