import peat

client = peat.Client()
client.set_merge_rules("orders", {"items": peat.Keyed("sku")})
client.put("orders", "42", {"items": [{"sku": "rope", "count": 1}, {"sku": "oil", "count": 2}]})
client.merge_element("orders", "42", "items", "rope", {"count": 3})
client.remove_element("orders", "42", "items", "oil")
print(client.get("orders", "42").json)
