import peat

client = peat.Client()
client.put_file("charts/oslo.txt", b"depth 12 m", content_type="text/plain")
for chunk in client.get_file("charts/oslo.txt", progress=print, timeout=600):
    print(chunk)
